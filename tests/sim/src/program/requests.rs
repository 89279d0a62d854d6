//! Forwards client requests to the node as the HTTP API would, and checks the responses.

use super::READ_TIMEOUT;
use super::operations::{answer, operate};
use crate::checks::Check;
use crate::checks::queries::Rows;
use crate::checks::reads::{self, Found, Wanted};
use crate::checks::writes::{self, Accepted};
use crate::clients::{Answer, ClientRequest, Operation};
use crate::drills::NAMESPACE;
use crate::node::{Host, Process, blocking};
use crate::values::Row;
use crate::world::Out;
use cluster_core::quorum::Consistency;
use cluster_core::state::Command;
use cluster_node::performer::Performer;
use cluster_node::{Node, ReadOptions, Witness};
use cluster_replication::read::LookupKind;
use model::{
    AppendOptions, Batch, Clock, Error, LabelQuery, Labels, Limited, Matcher, Replica, Selection, Share,
    TimeRange,
};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The handles needed to serve a request.
struct Api {
    host: Host,
    node: Arc<Node>,
    replica: Arc<dyn Replica>,
    clock: Clock,
}

impl Process {
    /// Spawns a task that serves a client's request.
    pub fn take_request(&mut self, out: &mut Out<'_>, operation: Operation) {
        let (Some(node), Some(engine)) = (self.node().cloned(), &self.program.engine) else {
            return out.answer(&operation, Answer::Failed("starting".into()));
        };
        let api = Api {
            host: self.host.clone(),
            node,
            replica: engine.ghosted.clone(),
            clock: self.program.clock.clone(),
        };
        self.spawn(blocking(move || {
            let answer =
                api.host.performer().block_on(api.serve(operation.request.clone(), operation.since_ms));
            api.host.later(move |_, out| out.answer(&operation, answer));
        }));
    }
}

impl Api {
    async fn serve(&self, request: ClientRequest, since_ms: u64) -> Answer {
        match request {
            ClientRequest::Write { rows, consistency } => {
                let written = self.write(rows, consistency, since_ms).await;
                written.unwrap_or_else(|error| Answer::Failed(error.to_string()))
            }
            ClientRequest::Read { which, range, consistency, partial } => {
                self.read(Wanted { what: None, which, range, consistency, partial }).await
            }
            ClientRequest::Look { what, which, range, consistency } => {
                self.read(Wanted { what: Some(what), which, range, consistency, partial: false }).await
            }
            ClientRequest::Query(query) => super::queries::ask(&self.host, &self.node, query).await,
            ClientRequest::Delete { which, range: (min, max) } => {
                let selectors = vec![self.matchers(which).await];
                answer(
                    self.node
                        .delete_all(&[model::Deletion {
                            number: 0,
                            selectors,
                            range: TimeRange::new(min, max),
                        }])
                        .await,
                )
            }
            ClientRequest::Operate(order) => operate(&self.host, &self.node, order).await,
            ClientRequest::AcceptLoss { nodes, dry_run } => {
                let plan = if dry_run {
                    self.node.plan_loss(&nodes).await
                } else {
                    self.node.accept_loss(&nodes).await
                };
                answer(plan.map(|plan| self.host.later(|_, out| out.env.loss_plan = Some(plan))))
            }
            ClientRequest::AcceptGaps => {
                answer(self.node.propose(Command::AcceptGaps { through: u64::MAX }).await)
            }
            ClientRequest::Patch { id, patch } => {
                let command = Command::PatchNamespace { name: NAMESPACE.into(), patch };
                let id = id.to_le_bytes();
                let patched = async {
                    self.node.catch_up().await?;
                    self.node.propose_once(Some(&id), command).await
                };
                answer(patched.await)
            }
        }
    }

    async fn matchers(&self, which: u64) -> Vec<Matcher> {
        self.host.with(move |_, out| out.env.values.matchers(which)).await
    }

    /// Writes as `ingest` does: appends all rows, then appends the unknown series again with validated labels.
    async fn write(
        &self,
        rows: Vec<Row>,
        consistency: Option<Consistency>,
        since_ms: u64,
    ) -> Result<Answer, Error> {
        let key = self.replica.key();
        let sent = rows.clone();
        let mut batch = Arc::new(self.host.with(move |_, out| out.env.values.batch(key, &sent, false)).await);
        self.clock.compare("default", &batch, None)?;
        let mut appends = Vec::new();
        let mut only: Vec<u32> = (0..batch.series.len() as u32).collect();
        let mut is_admitted = false;
        while !only.is_empty() {
            assert!(appends.len() < 2, "a series with checked labels is unknown to the sink");
            let clock = self.clock.now().0;
            let selected = (!appends.is_empty()).then_some(&only[..]);
            let options = AppendOptions { only: selected, is_admitted, ..AppendOptions::default() };
            let write = self.node.begin_write(consistency, &batch, options);
            self.host.wake_at(self.host.with(|process, out| out.now_ms() + process.stall_ms()).await).await;
            let (show, views) = oneshot::channel();
            let shown = batch.clone();
            let witness: Witness = Box::new(move |request| {
                let _ = show.send(
                    shown.series.iter().map(|series| request.view_of(series.id).cloned()).collect::<Vec<_>>(),
                );
            });
            let epoch = self.node.view().epoch();
            let appended = write.append(Some(witness))?;
            is_admitted = appended.is_admitted;
            only.retain(|index| !appended.unknown.contains(index));
            appends.push((
                std::mem::replace(&mut only, appended.unknown.clone()),
                epoch,
                clock,
                appended,
                views,
            ));
            if !only.is_empty() {
                let mut checked = Batch::clone(&batch);
                only.iter().for_each(|index| checked.series[*index as usize].checked = true);
                batch = Arc::new(checked);
            }
        }
        let mut accepted = Vec::new();
        for (series, epoch, shown, appended, views) in appends {
            appended.durable.await?;
            let views = views.await.expect("BUG: a write is durable without an answer");
            accepted.push(Accepted { series, epoch, views, rejected: appended.rejected, shown });
        }
        Ok(self
            .host
            .with(move |_, out| writes::acknowledge(out, (&rows, &batch), &accepted, consistency, since_ms))
            .await)
    }

    async fn read(&self, wanted: Wanted) -> Answer {
        let (since_ms, view) = (self.host.now_ms(), self.node.view());
        let found = self.find(&wanted).await;
        let damage = self.replica.damage();
        self.host.with(move |_, out| reads::answer(out, &view, &damage, &wanted, since_ms, found)).await
    }

    async fn find(&self, wanted: &Wanted) -> Result<Found, Error> {
        let Api { host, node, .. } = self;
        let (matchers, range) =
            (self.matchers(wanted.which).await, TimeRange::new(wanted.range.0, wanted.range.1));
        let has_data =
            host.with(|_, out| out.env.newest.as_ref().is_some_and(|(_, view)| view.has_data)).await;
        node.before_read(READ_TIMEOUT).await?;
        if has_data && !node.view().has_data {
            host.later(|_, out| {
                out.violated(Check::Reads, format_args!("reads without knowing that its cluster has data"))
            });
        }
        let source = node.source(ReadOptions {
            consistency: wanted.consistency,
            partial: wanted.partial,
            timeout: None,
        });
        let account = host.with(|process, _| process.ledger().account(Share::Queries)).await;
        let Some(what) = &wanted.what else {
            let selection = Selection { matchers, range, series_max: 100_000, shards: None, account };
            return Rows::select(&*source, &selection).map(|rows| Found::Samples(Box::new(rows)));
        };
        let query = LabelQuery { selectors: vec![matchers], range, limit: None, shards: None, account };
        let texts = |Limited { items, truncated, warnings }: Limited<Labels>| Limited {
            items: items.iter().map(ToString::to_string).collect(),
            truncated,
            warnings,
        };
        Ok(Found::Texts(match what {
            LookupKind::Series => texts(source.series(&query)?),
            LookupKind::Names => source.label_names(&query)?,
            LookupKind::Values(name) => source.label_values(name, &query)?,
            LookupKind::Digests(_) | LookupKind::Summarized(_) | LookupKind::Scanned => {
                unreachable!("BUG: only nodes look up digests and summarized days")
            }
        }))
    }
}

//! Performs the steps that sum OTLP's delta points. [`ingest::otlp::deltas`] explains them.

use super::{Origin, Pipeline, Rows, Ticket};
use crate::Error;
use crate::read::Reader;
use crate::resources::{Purpose, Scope, block_if};
use api::{Problem, ProblemKind};
use cluster_core::quorum::Consistency;
use ingest::otlp::deltas::{Deltas, Points, Target};
use ingest::store::Decoded;
use ingest::{Counted, Limits, Stored};
use model::{Batch, Sink, Source};
use std::sync::Arc;

impl Pipeline {
    /// Adds the delta `points` of a request that was admitted to the totals of their series, and stores the totals.
    pub async fn write_deltas(&self, ticket: &Ticket, mut points: Points) -> Result<Stored, Error> {
        let scope = &ticket.scope;
        self.catalog.create_on_demand(&scope.namespace).await?;
        let namespace = self.catalog.resolve(&scope.namespace).await?;
        if !self.env.settings().query.start_timestamps {
            self.detector.suggest("query_start_timestamps", || {
                let name = namespace.name();
                let cause = format!(
                    "`increase` and `rate` miss the first point of deltas in `{name}`, and rare ones"
                );
                Problem::new(ProblemKind::Suggestion, cause, "set `query_start_timestamps`")
                    .in_namespace(name)
            });
        }
        let key = self.env.engine.key();
        let limits = Limits { account: scope.account.clone(), ..self.env.settings().ingest };
        let mut stored = Stored::nothing();
        let relabeler = namespace.relabeler(&self.env.resources.ledger)?;
        let batch = &mut points.batch;
        let dropped = block_if(true, || {
            ingest::add_labels(batch, &scope.labels, key, &limits)?;
            relabeler.map(|one| one.apply(batch, key, &limits, self.env.clock().running_ms())).transpose()
        })?;
        self.count_skipped(&mut stored, dropped.unwrap_or_default(), Counted::default());
        if batch.series.is_empty() {
            return Ok(stored);
        }
        let mut deltas = block_if(true, || Deltas::new(points, key, &limits, &mut stored.problems))?;
        let state = Scope {
            consistency: Some(Consistency::Majority),
            account: scope.account.clone(),
            purpose: Purpose::State,
            ..Scope::default()
        };
        let state = ticket.derive(Origin::DeltaState, state);
        stored.problems.extend(self.write_target(&state, &deltas, Target::Points).await?.problems);

        let sum = move |reader: &Reader| {
            let selections = deltas.selections(reader.account());
            let sets =
                reader.source.select_all(&selections.map_err(|error| Error::Invalid(error.to_string()))?)?;
            reader.forget_reads();
            deltas.sum(&sets, reader.account())?;
            Ok::<_, Error>(deltas)
        };
        let deadline = Some(self.env.deadline(self.env.settings().write_timeout));
        let deltas = self.queries.run(Scope { deadline, ..state.scope.clone() }, sum).await?;

        stored.problems.extend(self.write_target(&state, &deltas, Target::Totals).await?.problems);
        let mut series =
            self.write_target(&ticket.derive(Origin::Delta, scope.clone()), &deltas, Target::Series).await?;
        series.add(stored);
        Ok(series)
    }

    async fn write_target(&self, ticket: &Ticket, deltas: &Deltas, target: Target) -> Result<Stored, Error> {
        let mut fill = |batch: &mut Batch, key, limits: &Limits| {
            deltas.fill(target, batch, key, limits).map(|()| Decoded::default())
        };
        self.write(ticket, Rows::new(&mut Arc::default(), &mut fill)).await
    }
}

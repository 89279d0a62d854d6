//! Runs PromQL queries and their fragments.
//!
//! The evaluator blocks on its source, which a simulated task cannot do. So it runs on a [`Replay`] of the reads so
//! far, and starts over after each read that was missing.

use crate::checks::Check;
use crate::checks::queries::{Query, Rows, compare};
use crate::checks::reads::{self, Found, Wanted};
use crate::clients::Answer;
use crate::node::{Host, ReadExecutor};
use bytes::Bytes;
use cluster_core::quorum::Consistency;
use cluster_node::performer::Performer;
use cluster_node::{Node, ReadOptions, Serving};
use cluster_replication::read::{Asker, ClusterSource, FailureReason, fragment};
use model::fragment::{Division, EachPart, Fragment, Part, Reply};
use model::{Account, Error, LabelQuery, Labels, Limited, Metadata, Selection, SeriesSet, ShardSet, Source};
use parking_lot::Mutex;
use std::ops::ControlFlow;

/// A source for a query with one selector, which answers from earlier reads.
#[derive(Default)]
struct Replay {
    division: Option<Division>,
    /// The selected rows, by the shards that were asked for.
    reads: Vec<(Option<ShardSet>, Rows)>,
    /// The outcome of each delegated part, in order of arrival.
    replies: Option<Vec<(usize, Option<Reply>)>>,
    /// The rows that the owners read for their replies.
    remote: Vec<Rows>,
    missing: Mutex<Option<Missing>>,
}

enum Missing {
    Select(Selection),
    Delegate(Fragment, Vec<Part>),
}

impl Replay {
    /// Returns a source that has `rows` and divides them as given, without delegating.
    fn of(rows: &Rows, division: Option<Division>) -> Replay {
        let parts =
            division.iter().flat_map(|division| &division.parts).map(|part| Some(part.shards.clone()));
        let shards = division.as_ref().map_or(1, |division| division.shards);
        let reads =
            parts.chain([None]).map(|only| (only.clone(), rows.within(only.as_ref(), shards))).collect();
        let division = division.map(|division| Division { is_delegated: false, series_min: 0, ..division });
        Replay { division, reads, ..Replay::default() }
    }

    /// Calls `evaluate` until no read is missing.
    async fn run<T>(
        &mut self,
        host: &Host,
        source: &ClusterSource<impl Asker>,
        evaluate: impl Fn(&Replay) -> T,
    ) -> Result<T, Error> {
        loop {
            let result = evaluate(self);
            match self.missing.get_mut().take() {
                None => return Ok(result),
                Some(Missing::Select(selection)) => {
                    let sets =
                        source.select_on(ReadExecutor::new(host), std::slice::from_ref(&selection)).await?;
                    self.reads.push((selection.shards, Rows::read(&sets[0], selection.range)?));
                }
                Some(Missing::Delegate(fragment, parts)) => {
                    let mut replies = Vec::new();
                    let each = |index, reply| {
                        replies.push((index, reply));
                        ControlFlow::Continue(())
                    };
                    source.delegate_on(ReadExecutor::new(host), &fragment, &parts, each).await?;
                    for (_, reply) in &mut replies {
                        let Some(Reply { bytes, .. }) = reply else { continue };
                        let ticket = bytes.split_off(bytes.len() - size_of::<usize>());
                        let ticket = usize::from_le_bytes(ticket.try_into().expect("BUG: a ticket's length"));
                        self.remote.push(host.with(move |_, out| out.env.fragments[ticket].clone()).await);
                    }
                    self.replies = Some(replies);
                }
            }
        }
    }

    /// Returns the rows of the read of all shards, if there was one.
    fn whole(&self) -> Option<&Rows> {
        self.reads.iter().find(|(shards, _)| shards.is_none()).map(|(_, rows)| rows)
    }

    /// Returns the rows from which the result was computed, on any node.
    fn rows(&self) -> Rows {
        let parts = self.reads.iter().map(|(_, rows)| rows).chain(&self.remote);
        self.whole().cloned().unwrap_or_else(|| Rows::join(parts))
    }
}

impl Source for Replay {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        if let Some((_, rows)) = self.reads.iter().find(|(shards, _)| *shards == selection.shards) {
            return Ok(Box::new(rows.clone()));
        }
        *self.missing.lock() = Some(Missing::Select(selection.clone()));
        Err(Error::Canceled)
    }

    fn divide(&self, _: &Selection) -> Option<Division> {
        self.division.clone()
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        let Some(replies) = self.replies.clone() else {
            *self.missing.lock() = Some(Missing::Delegate(fragment.clone(), parts.to_vec()));
            return Err(Error::Canceled);
        };
        let _ = replies.into_iter().try_for_each(|(index, reply)| each(index, reply));
        Ok(())
    }

    fn series(&self, _: &LabelQuery) -> Result<Limited<Labels>, Error> {
        unreachable!("BUG: a query looks up series")
    }

    fn label_names(&self, _: &LabelQuery) -> Result<Limited<String>, Error> {
        unreachable!("BUG: a query looks up label names")
    }

    fn label_values(&self, _: &str, _: &LabelQuery) -> Result<Limited<String>, Error> {
        unreachable!("BUG: a query looks up label values")
    }

    fn metadata(&self, _: Option<&str>) -> Result<Vec<Metadata>, Error> {
        unreachable!("BUG: a query looks up metadata")
    }
}

/// Evaluates a query with one selector on a majority, without fragments.
pub async fn evaluate<T>(host: &Host, node: &Node, run: impl Fn(&dyn Source) -> T) -> Result<T, Error> {
    node.before_read(super::READ_TIMEOUT).await?;
    let options = ReadOptions { consistency: Some(Consistency::Majority), ..ReadOptions::default() };
    let Some(source) = node.cluster_source(options) else { return Ok(run(&*node.source(options))) };
    Replay::default().run(host, &source, |replay| run(replay)).await
}

/// Runs a peer's fragment and returns the response. The result ends with a ticket for the rows that were read.
pub async fn serve_fragment(host: &Host, serving: &Serving, body: &[u8]) -> Vec<Bytes> {
    let result = async {
        let (source, request) = serving.accept_fragment(body, &Account::default())?;
        let failed = |error: &dyn ToString| FailureReason::Failed(error.to_string());
        let mut replay = Replay::default();
        let run = |replay: &Replay| query::run_fragment(replay, &request.fragment, &request.shards, 1);
        let result = replay.run(host, &source, run).await.map_err(|error| failed(&error))?;
        let (mut bytes, rows) = (result.map_err(|error| failed(&error))?, replay.rows());
        let ticket = host.with(move |_, out| {
            out.env.fragments.push(rows);
            out.env.fragments.len() - 1
        });
        bytes.extend(ticket.await.to_le_bytes());
        Ok((request.shards, bytes))
    };
    let (result, mut chunks) = (result.await, Vec::new());
    let _ = fragment::respond(result, &mut |chunk| {
        chunks.push(chunk.into());
        Ok(())
    });
    chunks
}

/// Runs a client's query in fragments, however small it is. Checks the rows that all nodes read like those of a single
/// read, and the answer against the evaluation of these rows on one node.
pub async fn ask(host: &Host, node: &Node, query: Query) -> Answer {
    let (since_ms, view) = (host.now_ms(), node.view());
    if let Err(error) = node.before_read(super::READ_TIMEOUT).await {
        return Answer::Failed(error.to_string());
    }
    let Some(source) = node.cluster_source(ReadOptions::default()) else { return Answer::Read { rows: 0 } };
    let probe = Replay::default();
    let _ = query.evaluate(&probe);
    let Some(Missing::Select(selection)) = probe.missing.into_inner() else {
        unreachable!("BUG: {query:?} selects nothing")
    };
    let division =
        source.divide(&selection).map(|division| Division { is_delegated: true, series_min: 0, ..division });
    let mut replay = Replay { division: division.clone(), ..Replay::default() };
    let answer = replay.run(host, &source, |replay| query.evaluate(replay)).await;
    let rows = replay.rows();
    let difference = answer.as_ref().ok().filter(|_| replay.whole().is_none()).and_then(|answer| {
        let [whole, local] = [None, division].map(|division| query.evaluate(&Replay::of(&rows, division)));
        compare(answer, &whole, &local)
    });
    let (range, delegated) = ((selection.range.min.0, selection.range.max.0), replay.remote.len() as u64);
    host.with(move |_, out| {
        out.env.delegated += delegated;
        if let Some(difference) = difference {
            out.violated(Check::Reads, format_args!("answers {query:?} in fragments with {difference}"));
        }
        let wanted = Wanted { what: None, which: query.which, range, consistency: None, partial: false };
        reads::answer(out, &view, &wanted, since_ms, answer.map(|_| Found::Samples(Box::new(rows))))
    })
    .await
}

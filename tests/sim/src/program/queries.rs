//! Runs aggregations in fragments, and records the rows that each node reads for them.

use crate::checks::Check;
use crate::checks::queries::{Query, Rows, compare};
use crate::checks::reads::{self, Found, Wanted};
use crate::clients::Answer;
use crate::node::Host;
use cluster_node::performer::Performer;
use cluster_node::{Node, ReadOptions, RunFragment};
use model::fragment::{Division, EachPart, Fragment, Part, Reply};
use model::{Error, LabelQuery, Labels, Limited, Metadata, Selection, SeriesSet, Source, TimeRange};
use parking_lot::Mutex;
use std::sync::Arc;

/// The reads of a query with one selector.
#[derive(Default)]
struct Reads {
    range: Option<TimeRange>,
    division: Option<Division>,
    /// The rows of all shards, if the query was evaluated in one piece.
    whole: Option<Rows>,
    parts: Vec<Rows>,
    /// Number of parts that peers have read.
    delegated: u64,
    has_failed: bool,
}

enum Tap<'a> {
    /// Reads the cluster, and delegates any aggregation, however small it is.
    Record(&'a Host, &'a dyn Source, &'a Mutex<Reads>),
    /// Returns recorded rows, divided as given, on one node.
    Replay(&'a Rows, Option<Division>),
}

impl Source for Tap<'_> {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        match self {
            Tap::Record(_, source, reads) => {
                let rows = Rows::select(*source, selection);
                let mut reads = reads.lock();
                reads.range = Some(selection.range);
                match rows.as_ref().cloned() {
                    Ok(rows) if selection.shards.is_some() => reads.parts.push(rows),
                    Ok(rows) => reads.whole = Some(rows),
                    Err(_) => reads.has_failed = true,
                }
                Ok(Box::new(rows?))
            }
            Tap::Replay(rows, division) => {
                let shards = division.as_ref().map_or(1, |division| division.shards);
                Ok(Box::new(rows.within(selection.shards.as_ref(), shards)))
            }
        }
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        match self {
            Tap::Record(_, source, reads) => {
                let mut reads = reads.lock();
                reads.range = Some(selection.range);
                reads.division =
                    Some(Division { is_delegated: true, series_min: 0, ..source.divide(selection)? });
                reads.division.clone()
            }
            Tap::Replay(_, division) => Some(Division { is_delegated: false, ..division.clone()? }),
        }
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        let Tap::Record(host, source, reads) = self else { unreachable!("BUG: a replay delegates") };
        source.delegate(fragment, parts, &mut |index, mut reply| {
            if let Some(Reply { bytes, .. }) = &mut reply {
                let ticket = bytes.split_off(bytes.len() - size_of::<usize>());
                let ticket = usize::from_le_bytes(ticket.try_into().expect("BUG: a ticket's length"));
                let rows =
                    host.performer().block_on(host.with(move |_, out| out.env.fragments[ticket].clone()));
                reads.lock().parts.push(rows);
                reads.lock().delegated += 1;
            }
            each(index, reply)
        })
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

/// Returns a runner whose results end with a ticket for the rows that were read.
pub fn fragment_runner(host: Host) -> RunFragment {
    Arc::new(move |source, fragment, shards| {
        let reads = Mutex::default();
        let result = query::run_fragment(&Tap::Record(&host, &*source, &reads), fragment, shards, 1);
        let mut bytes = result.map_err(|error| error.to_string())?;
        let ticket = host.with(move |_, out| {
            out.env.fragments.push(Rows::join(reads.lock().parts.iter()));
            out.env.fragments.len() - 1
        });
        bytes.extend(host.performer().block_on(ticket).to_le_bytes());
        Ok(bytes)
    })
}

/// Runs a client's query in fragments, however small it is. Checks the rows that all nodes read like those of a single
/// read, and the answer against the evaluation of these rows on one node.
pub async fn ask(host: &Host, node: &Node, query: Query) -> Answer {
    let since_ms = host.now_ms();
    let view = node.view();
    if let Err(error) = node.before_read(super::READ_TIMEOUT).await {
        return Answer::Failed(error.to_string());
    }
    let Some(source) = node.cluster_source(ReadOptions::default()) else { return Answer::Read { rows: 0 } };
    let reads = Mutex::default();
    let answer = query.evaluate(&Tap::Record(host, &source, &reads));
    let Reads { range: Some(range), division, whole, parts, delegated, has_failed: false } =
        reads.into_inner()
    else {
        return Answer::Failed(answer.1);
    };
    let is_divided = whole.is_none();
    let rows = whole.unwrap_or_else(|| Rows::join(parts.iter()));
    let [whole, local] = [None, division].map(|division| query.evaluate(&Tap::Replay(&rows, division)));
    let difference = compare(&answer, &whole, &local).filter(|_| is_divided);
    let range = (range.min.0, range.max.0);
    host.with(move |_, out| {
        out.env.delegated += delegated;
        if let Some(difference) = difference {
            out.violated(Check::Reads, format_args!("answers {query:?} in fragments with {difference}"));
        }
        let wanted = Wanted { what: None, which: query.which, range, consistency: None, partial: false };
        reads::answer(out, &view, &[], &wanted, since_ms, Ok(Found::Samples(Box::new(rows))))
    })
    .await
}

//! The programs and results of query fragments. Any input must be accepted or rejected without a panic.

use model::fragment::{Division, EachPart, Fragment, Part, Reply};
use model::{
    Error, LabelQuery, Labels, Ledger, Limited, Metadata, Selection, SeriesSet, ShardSet, Share, Source,
    Timestamp,
};
use query::{Engine, Options, Params, run_fragment};
use std::sync::{Arc, LazyLock, Mutex};

const QUERIES: [&str; 3] = ["avg by (i) (rate(m[3s]))", "topk(2, m)", "histogram_quantile(0.5, sum(m))"];

static REPLICA: LazyLock<Arc<storage::Engine>> = LazyLock::new(|| super::read::replica(2));

/// A source that delegates everything to one owner, and records the program.
struct Delegating<'a> {
    reply: &'a [u8],
    program: Mutex<Vec<u8>>,
}

impl Source for Delegating<'_> {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        REPLICA.select(selection)
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        REPLICA.divide(selection).map(|division| Division { is_delegated: true, series_min: 0, ..division })
    }

    fn delegate(&self, fragment: &Fragment, _: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.program.lock().expect("no panic").clone_from(&fragment.program);
        let _ = each(0, Some(Reply { owner: String::new(), bytes: self.reply.to_vec() }));
        Ok(())
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        REPLICA.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        REPLICA.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        REPLICA.label_values(name, query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        REPLICA.metadata(family)
    }
}

/// Runs a query whose owner sends `reply`, and returns the program that the owner got.
fn ask(query: &str, reply: &[u8]) -> Vec<u8> {
    let source = Delegating { reply, program: Mutex::default() };
    let answer = Engine::new(Options::default()).range(
        &source,
        query,
        Timestamp(0),
        Timestamp(4_000),
        2_000,
        &Params::default(),
    );
    answer.expect("a malformed reply does not fail the query");
    source.program.into_inner().expect("no panic")
}

fn run(program: &[u8]) -> Option<Vec<u8>> {
    let account = Ledger::new(16 << 20).account(Share::Queries);
    let fragment = Fragment { program: program.to_vec(), filters: Vec::new(), account };
    run_fragment(&**REPLICA, &fragment, &ShardSet::all(2), 1).ok()
}

/// Treats the input as a program and a reply. Only the program can be refused.
pub fn check(bytes: &[u8]) -> bool {
    let mut parts = super::parts(bytes);
    let (program, reply) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    QUERIES.iter().for_each(|query| drop(ask(query, reply)));
    run(program).is_some()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let seed = |query| {
        let program = ask(query, &[]);
        super::join([&program, &run(&program).expect("a valid program")])
    };
    QUERIES.map(seed).into()
}

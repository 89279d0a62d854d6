//! Tests that an aggregation in fragments gives the answer, annotations and errors of a whole one.

use super::*;
use crate::run_fragment;
use model::fragment::{Division, EachPart, Fragment, Part, Reply};
use model::{Ledger, Reservation, SeriesKey, Shard, ShardSet, Share};
use proptest::prelude::*;
use proptest::sample::select;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const SHARDS: u32 = 8;

/// The way in which a [`Sharded`] source has its aggregations evaluated.
#[derive(Clone, Copy, Debug)]
enum Way {
    Whole,
    /// In three parts, on the asked node.
    Local,
    /// In three parts, which finish in reverse order. The part with this index gets no reply.
    Delegated(usize),
    /// In three delegated parts, which turn out to have too few series.
    Overestimated,
    /// In one part, shard by shard.
    ByShard,
    /// In three parts, whose replies are changed by this function.
    Spoiled(fn(&mut Vec<u8>)),
}

struct Sharded<'a> {
    memory: &'a Memory,
    way: Way,
    /// Number of replies from owners.
    replies: AtomicUsize,
}

struct Identified(Memory);

fn id(labels: &Labels) -> SeriesId {
    SeriesKey::of_cluster(1).id(labels.as_bytes())
}

impl SeriesSet for Identified {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        id(&self.0.labels(index))
    }

    fn labels(&self, index: usize) -> Labels {
        self.0.labels(index)
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), model::Error> {
        self.0.read(index, range, into)
    }

    fn tiers(&self, _: usize) -> Option<&Tiers> {
        None
    }

    fn read_summaries(
        &self,
        _: usize,
        _: Resolution,
        _: TimeRange,
        _: &mut Vec<Summary>,
    ) -> Result<(), model::Error> {
        Ok(())
    }

    fn warnings(&self) -> &[Warning] {
        &[]
    }
}

/// Implements the lookups of a [`Source`], which queries do not use.
macro_rules! no_lookups {
    () => {
        fn series(&self, _: &LabelQuery) -> Result<Limited<Labels>, model::Error> {
            Ok(Limited::default())
        }

        fn label_names(&self, _: &LabelQuery) -> Result<Limited<String>, model::Error> {
            Ok(Limited::default())
        }

        fn label_values(&self, _: &str, _: &LabelQuery) -> Result<Limited<String>, model::Error> {
            Ok(Limited::default())
        }

        fn metadata(&self, _: Option<&str>) -> Result<Vec<Metadata>, model::Error> {
            Ok(Vec::new())
        }
    };
}

impl Source for Sharded<'_> {
    /// Returns only the samples in the selected range, as a cluster does.
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, model::Error> {
        let mut series = self.memory.0.clone();
        series.retain(|(labels, _)| {
            selection.shards.as_ref().is_none_or(|shards| shards.contains(id(labels).shard(SHARDS)))
                && selection.matchers.iter().all(|m| m.matches(labels.get(&m.name).unwrap_or("")))
        });
        series.iter_mut().for_each(|(_, samples)| samples.restrict(selection.range));
        Ok(Box::new(Identified(Memory(series))))
    }

    fn divide(&self, _: &Selection) -> Option<Division> {
        let (count, series_per_shard) = match self.way {
            Way::Whole => return None,
            Way::ByShard => (1, usize::MAX),
            _ => (3, 0),
        };
        let part =
            |first| Part { shards: (first..SHARDS as u16).step_by(count).map(Shard).collect(), owner: 0 };
        let is_delegated = matches!(self.way, Way::Delegated(_) | Way::Spoiled(_) | Way::Overestimated);
        Some(Division {
            series_min: if matches!(self.way, Way::Overestimated) { usize::MAX } else { 0 },
            shards: SHARDS,
            parts: (0..count as u16).map(part).collect(),
            series_per_shard,
            is_delegated,
        })
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), model::Error> {
        let _ = parts.iter().enumerate().rev().try_for_each(|(index, part)| {
            let mut result = run_fragment(self, fragment, &part.shards, 1).ok();
            match (self.way, &mut result) {
                (Way::Delegated(silent), _) if silent == index => result = None,
                (Way::Spoiled(spoil), Some(bytes)) => spoil(bytes),
                _ => {}
            }
            self.replies.fetch_add(usize::from(result.is_some()), Relaxed);
            each(index, result.map(|bytes| Reply { owner: format!("node{index}"), bytes }))
        });
        Ok(())
    }

    no_lookups!();
}

/// Runs an instant or a range query. Also returns the number of replies from owners.
fn ask(
    memory: &Memory,
    way: Way,
    options: &Options,
    query: &str,
    is_range: bool,
) -> (Result<Answer, Error>, usize) {
    let (source, engine) =
        (Sharded { memory, way, replies: AtomicUsize::new(0) }, Engine::new(options.clone()));
    let params = Params { explain: true, by_step: true, lookback_ms: Some(90_000), ..Params::default() };
    let answer = match is_range {
        true => engine.range(&source, query, Timestamp(60_000), Timestamp(400_000), 45_000, &params),
        false => engine.instant(&source, query, Timestamp(300_000), &params),
    };
    (answer, source.replies.into_inner())
}

/// Splits everything that a client sees into its numbers and the rest.
fn seen(answer: &Result<Answer, Error>) -> (String, Vec<f64>) {
    let answer = match answer {
        Ok(answer) => answer,
        Err(Error::Parse(error)) => panic!("{error}"),
        Err(error) => return (error.to_string(), Vec::new()),
    };
    let series: Vec<(Labels, Vec<(i64, Point)>)> = match answer.value.clone() {
        Value::Matrix(matrix) => {
            matrix.into_iter().map(|(labels, points)| (labels, points.to_vec())).collect()
        }
        Value::Vector(vector) => {
            vector.into_iter().map(|(labels, t, point)| (labels, vec![(t, point)])).collect()
        }
        other => panic!("{other:?}"),
    };
    let (mut text, mut numbers) = (format!("{:?} {:?}", answer.warnings, answer.infos), Vec::new());
    for (labels, points) in series {
        for (time, point) in points {
            text += &format!("\n{labels} {time}");
            match point {
                Point::Float(value) => numbers.push(value),
                Point::Histogram(histogram) => {
                    text += &format!(" {:?} {:?}", histogram.layout, histogram.reset_hint);
                    numbers.extend([histogram.count, histogram.sum]);
                    let buckets = histogram.buckets().filter(|bucket| !near(bucket.count, 0.0));
                    numbers.extend(buckets.flat_map(|bucket| [bucket.upper, bucket.count]));
                }
            }
        }
    }
    (text, numbers)
}

/// Asserts that all ways agree apart from rounding, and that it does not matter who evaluates a part. Returns the
/// number of replies from owners.
fn check(memory: &Memory, query: &str, is_range: bool) -> usize {
    let ask = |way| ask(memory, way, &Options::default(), query, is_range);
    let (whole, local) = (seen(&ask(Way::Whole).0), seen(&ask(Way::Local).0));
    for (text, numbers) in [&local, &seen(&ask(Way::ByShard).0)] {
        assert_eq!(*text, whole.0, "{query}");
        let is_near =
            numbers.len() == whole.1.len() && numbers.iter().zip(&whole.1).all(|(a, b)| near(*a, *b));
        assert!(is_near, "{query}: {numbers:?} instead of {:?}", whole.1);
    }
    assert_eq!(format!("{:?}", seen(&ask(Way::Overestimated).0)), format!("{whole:?}"), "{query}");
    let replies = [0, 1, 3].map(|silent| {
        let (answer, replies) = ask(Way::Delegated(silent));
        assert_eq!(format!("{:?}", seen(&answer)), format!("{local:?}"), "{query}");
        replies
    });
    replies[2]
}

fn float() -> impl Strategy<Value = String> {
    let values = vec!["0", "1", "1", "2", "7", "0.1", "-3.3", "1e3", "12", "40", "_", "_", "stale"];
    prop_oneof![60 => select(values), 1 => select(vec!["NaN", "Inf", "-Inf"])].prop_map(String::from)
}

fn histogram() -> impl Strategy<Value = String> {
    let hint = select(vec!["", "", "", "counter_reset_hint:gauge", "counter_reset_hint:reset"]);
    (0..3, -2..2, [0..4, 0..4, 1..4], hint).prop_map(|(schema, offset, [a, b, c], hint)| {
        let count = a + b + c;
        format!(
            "{{{{schema:{schema} count:{count} sum:0.{c} buckets:[{a} {b} {c}] offset:{offset} {hint}}}}}"
        )
    })
}

fn custom() -> impl Strategy<Value = String> {
    (2..4, 1..4).prop_map(|(bound, n)| {
        format!("{{{{schema:-53 count:{n} custom_values:[1 {bound}] buckets:[{n}]}}}}")
    })
}

/// Generates the lines of `metric`. `extra` has further labels for some series.
fn lines(
    metric: &'static str,
    extra: &'static [&'static str],
    value: impl Strategy<Value = String>,
) -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(prop::collection::vec(value, 7), 2..14).prop_map(move |all| {
        let line = |(n, values): (usize, &Vec<String>)| {
            let (i, extra) = (n / extra.len(), extra[n % extra.len()]);
            format!(r#"{metric}{{g="{}", i="{i}"{extra}}} {}"#, i % 3, values.join(" "))
        };
        all.iter().enumerate().map(line).collect()
    })
}

fn memory() -> impl Strategy<Value = Memory> {
    let metrics = [
        lines("f", &[""], float()).boxed(),
        lines("c_total", &[r#", __type__="counter""#], float()).boxed(),
        // These series collide once their metadata is dropped.
        lines("twins", &["", r#", __unit__="s""#], float()).boxed(),
        lines("h", &[""], histogram()).boxed(),
        lines("custom", &[""], custom()).boxed(),
        lines("mixed", &[""], prop_oneof![float(), histogram(), custom()]).boxed(),
    ];
    metrics.prop_map(|lines| lines.concat().iter().fold(Memory::default(), |memory, line| memory.load(line)))
}

/// Generates `patterns` with each `?` replaced by one expression from `inner`.
fn around(
    patterns: impl Into<Vec<&'static str>>,
    inner: impl Strategy<Value = String>,
) -> impl Strategy<Value = String> {
    (select(patterns.into()), inner).prop_map(|(pattern, inner)| pattern.replace('?', &inner))
}

fn per_series() -> impl Strategy<Value = String> {
    let selectors = vec![
        "f",
        "f",
        "f",
        "c_total",
        "twins",
        "h",
        "h",
        "custom",
        "mixed",
        "none",
        r#"f{i="1"}"#,
        r#"{g="1"}"#,
        r#"{__name__=~"h|custom"}"#,
    ];
    let leaves = [
        "?",
        "?",
        "? offset 1m",
        "? @ 120",
        "? @ end()",
        "? smoothed",
        "timestamp(?)",
        "rate(?[3m])",
        "irate(?[3m])",
        "increase(?[2m] anchored)",
        "rate(?[2m] smoothed)",
        "last_over_time(?[2m] offset -1m)",
        "sum_over_time(?[2m+step()])",
        "count_over_time(?[4m] @ start())",
        "quantile_over_time(2, ?[3m])",
        "predict_linear(?[3m], time())",
        "double_exponential_smoothing(?[3m], time(), 0.5)",
    ];
    let functions = [
        "(?)",
        "-(?)",
        "abs(?)",
        "(?) * 2",
        "time() - (?)",
        "(?) > 1",
        "1 <= bool (?)",
        "clamp(?, 0, 10)",
        "histogram_count(?)",
        "max_over_time((?)[3m:50s])",
        "last_over_time((?)[2m:] offset 1m)",
        "sum_over_time((?)[2m:30s] @ 200)",
        "(?) + scalar(count(f))",
        "(?) and f",
        r#"label_replace(?, "i", "", "", "")"#,
    ];
    let leaf = around(leaves, select(selectors).prop_map(String::from));
    leaf.prop_recursive(2, 3, 1, move |inner| around(functions, inner))
}

fn query() -> impl Strategy<Value = String> {
    let operators = vec![
        "sum G (?)",
        "sum G (?)",
        "avg G (?)",
        "count G (?)",
        "group G (?)",
        "min G (?)",
        "max G (?)",
        "stddev G (?)",
        "stdvar G (?)",
        "topk G (2, ?)",
        "bottomk G (1, ?)",
        "topk G (time() / 100 - 1, ?)",
        "topk G (NaN, ?)",
        r#"count_values G ("v", ?)"#,
        r#"count_values G ("g", ?)"#,
        "limitk G (2, ?)",
        "quantile G (0.5, ?)",
    ];
    let groupings = vec!["", "by (g)", "without (i)", "by (__name__)", "by (i, g)"];
    let aggregation = (select(operators), select(groupings), per_series())
        .prop_map(|(operator, grouping, inner)| operator.replace('G', grouping).replace('?', &inner));
    let contexts = [
        "?",
        "?",
        "?",
        "? + ?",
        "sum_over_time((?)[3m:40s])",
        "histogram_sum(?)",
        "histogram_quantile(0.37, ?)",
        "count(?)",
        "f * on () ?",
    ];
    around(contexts, aggregation)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn random_expressions_give_the_same_answers_in_fragments(
        memory in memory().no_shrink(),
        queries in prop::collection::vec((query(), any::<bool>()), 40).no_shrink(),
    ) {
        let replies: usize = queries.iter().map(|(query, is_range)| check(&memory, query, *is_range)).sum();
        prop_assert!(replies > 0);
    }
}

fn fleet() -> Memory {
    (0..40).fold(Memory::default(), |memory, i| {
        let memory = memory.load(&format!(r#"f{{g="{}", i="{i}"}} {i}+{i}x7"#, i % 3));
        memory.load(&format!(r#"h{{i="{i}"}} {{{{count:{i} sum:1 buckets:[{i}]}}}}x7"#))
    })
}

#[test]
fn only_aggregations_of_independent_series_are_delegated() {
    let memory = fleet();
    for (query, fragments) in [
        ("sum by (g) (rate(f[3m]) * 8)", 1),
        ("histogram_quantile(0.5, sum(rate(h[3m]))) / avg(f > 3)", 2),
        ("max_over_time(stddev(max_over_time(f[2m:1m]))[3m:1m])", 1),
        (r#"count({i=~".+"})"#, 1),
        (r#"topk(3, f) or count_values("v", f)"#, 2),
        ("max(sum by (g) (f))", 1),
        ("sum(f * f)", 0),
        ("sum(f * scalar(f))", 0),
        ("quantile(0.5, f)", 0),
        (r#"sum(rate({g="1"}[3m]))"#, 0),
    ] {
        assert_eq!(
            [false, true].map(|is_range| check(&memory, query, is_range)),
            [3 * fragments; 2],
            "{query}"
        );
    }
}

#[test]
fn a_match_with_several_faulty_groups_fails_alike_in_fragments() {
    let memory = (0..40).fold(fleet(), |memory, i| memory.load(&format!(r#"e{{i="{i}"}} {i}+{i}x7"#)));
    for aggregation in [r#"count_values by (__name__) ("v", ?)"#, "sum by (__name__, i) (?)"] {
        let side = aggregation.replace('?', r#"{__name__=~"e|f"}"#);
        let query = format!("{side} + {side}");
        assert!(ask(&memory, Way::Whole, &Options::default(), &query, false).0.is_err());
        assert!(check(&memory, &query, false) > 0);
    }
}

#[test]
fn the_compensation_of_sums_survives_the_network() {
    // Multiples of 2^60 are exact, but lose the ones that are added to them.
    let values =
        ["1152921504606846976", "1", "-1152921504606846976"].into_iter().cycle().take(30).enumerate();
    let memory = values.fold(Memory::default(), |memory, (i, value)| {
        let histogram = format!(r#"h{{i="{i}"}} {{{{count:1 sum:{value} buckets:[1]}}}}x7"#);
        memory.load(&format!(r#"f{{i="{i}"}} {value}x7"#)).load(&histogram)
    });
    for query in ["sum(f)", "histogram_sum(sum(h))"] {
        assert_eq!(seen(&ask(&memory, Way::Delegated(3), &Options::default(), query, false).0).1, [10.0]);
    }
}

#[test]
fn statistics_and_explanation_cover_all_nodes() {
    let memory = fleet();
    let ask = |way| ask(&memory, way, &Options::default(), "sum(rate(f[3m]))", true).0.unwrap();
    let parts = |answer: Answer| -> Vec<(String, usize, u64)> {
        answer
            .explained
            .unwrap()
            .parts
            .into_iter()
            .map(|part| (part.text, part.series, part.samples))
            .collect()
    };
    let whole = ask(Way::Whole);
    for way in [Way::Local, Way::ByShard, Way::Delegated(1)] {
        let answer = ask(way);
        assert_eq!((answer.samples_read, &answer.by_step), (whole.samples_read, &whole.by_step), "{way:?}");
    }
    assert_eq!(
        [Way::Local, Way::ByShard].map(|way| parts(ask(way))),
        [parts(whole.clone()), parts(whole.clone())]
    );
    let fragments = parts(ask(Way::Delegated(1)));
    assert_eq!(
        fragments.iter().map(|(text, ..)| &text[..]).collect::<Vec<_>>(),
        [
            "fragment 1 of 3: 3 of 8 shards on node0",
            "fragment 2 of 3: 3 of 8 shards on this node",
            "fragment 3 of 3: 2 of 8 shards on node2"
        ]
    );
    let totals = fragments.iter().fold((0, 0), |(series, samples), part| (series + part.1, samples + part.2));
    assert_eq!(totals, (40, whole.samples_read));
}

#[test]
fn limits_apply_to_all_parts_together() {
    let memory = fleet();
    for way in [Way::Whole, Way::Local, Way::ByShard, Way::Delegated(3)] {
        let error =
            |options, query| ask(&memory, way, &options, query, true).0.err().map(|error| error.to_string());
        assert_eq!(error(Options { series_max: 40, ..Options::default() }, "count(f)"), None);
        let series = error(Options { series_max: 39, ..Options::default() }, "count(f)");
        assert!(series.is_some_and(|error| error.contains("limits.query_series_max")), "{way:?}");
        let samples = error(Options { samples_max: 300, ..Options::default() }, "count by (i) (f)");
        assert!(samples.is_some_and(|error| error.contains("limits.query_samples_max")), "{way:?}");
    }
}

#[test]
fn a_malformed_reply_does_not_change_the_answer() {
    let memory = fleet();
    let ask = |way| seen(&ask(&memory, way, &Options::default(), "count(f)", true).0);
    // The second adds a row without numbers.
    let spoilers: [fn(&mut Vec<u8>); 2] = [|bytes| bytes.truncate(5), |bytes| bytes.extend([0x0a, 0])];
    assert_eq!(spoilers.map(|spoil| ask(Way::Spoiled(spoil))), [ask(Way::Whole), ask(Way::Whole)]);
}

/// A source with [`Wide::SERIES`] series in each of 64 shards, which charges for the selected ones.
struct Wide;

struct WideSet {
    shards: Vec<Shard>,
    _memory: Reservation,
}

impl Wide {
    const SERIES: usize = 10_000;
}

impl Source for Wide {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, model::Error> {
        let shards: Vec<Shard> =
            selection.shards.clone().unwrap_or_else(|| ShardSet::all(64)).iter().collect();
        let _memory = selection.account.reserve((500 * Wide::SERIES * shards.len()) as u64)?;
        Ok(Box::new(WideSet { shards, _memory }))
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        Some(Division::local(self, 64, selection))
    }

    no_lookups!();
}

impl SeriesSet for WideSet {
    fn len(&self) -> usize {
        self.shards.len() * Wide::SERIES
    }

    fn id(&self, index: usize) -> SeriesId {
        SeriesId(u128::from(self.shards[index / Wide::SERIES].0) << 122 | (index % Wide::SERIES) as u128)
    }

    fn labels(&self, index: usize) -> Labels {
        Labels::from_pairs([("__name__", "m"), ("i", &format!("{:x}", self.id(index).0))]).unwrap()
    }

    fn read(&self, _: usize, _: TimeRange, into: &mut Samples) -> Result<(), model::Error> {
        into.clear();
        into.timestamps.push(0);
        into.values.push(1.0);
        Ok(())
    }

    fn tiers(&self, _: usize) -> Option<&Tiers> {
        None
    }

    fn read_summaries(
        &self,
        _: usize,
        _: Resolution,
        _: TimeRange,
        _: &mut Vec<Summary>,
    ) -> Result<(), model::Error> {
        Ok(())
    }

    fn warnings(&self) -> &[Warning] {
        &[]
    }
}

#[test]
fn the_memory_of_an_aggregation_follows_its_groups() {
    let ledger = Ledger::new(32 << 20);
    let ask = |query| {
        let params = Params { account: ledger.account(Share::Queries), ..Params::default() };
        Engine::new(Options::default()).instant(&Wide, query, Timestamp(0), &params).map(floats)
    };
    assert_eq!(ask("count(m)").unwrap()["{}"], [(0, 640_000.0)]);
    assert_eq!(ask("topk(3, m > 0)").unwrap().len(), 3);
    assert!(ask("count by (i) (m)").is_err_and(|error| error.to_string().contains(resources::memory::KEY)));
    assert_eq!(ledger.total(), 0);
}

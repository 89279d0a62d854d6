use super::*;
use crate::postings::tests::{label_sets, matchers};
use crate::tests::golden;
use crate::{Builder, Header, SampleCursor, order};
use disk::{CrashVfs, OpenMode, Vfs};
use model::{Labels, Ledger, MatchOp, Matcher, Samples, SeriesKey, Share};
use proptest::prelude::*;
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

const KEY: SeriesKey = SeriesKey([1, 2, 3, 4]);
const DIR: &str = "/data";

/// The timestamps of each series.
type Found = BTreeMap<Labels, Vec<i64>>;

struct Disk {
    vfs: CrashVfs,
    files: Arc<Files>,
}

impl Disk {
    fn new() -> Disk {
        let vfs = CrashVfs::new();
        vfs.create_dir_all(Path::new(DIR)).unwrap();
        Disk { files: Files::new(Arc::new(vfs.clone()), 0), vfs }
    }

    /// Writes a block in which each of `series` has one sample at `time`.
    fn block(&self, time: i64, series: &[Labels]) -> Arc<Reader> {
        let header =
            Header { shard: Shard(3), range: TimeRange::new(time, time), level: 0, id: time as u128 };
        let mut builder = Builder::new(&self.vfs, Path::new(DIR), header, 1_000).unwrap();
        let mut series = series.to_vec();
        series.sort_by(order);
        for labels in &series {
            let samples = Samples { timestamps: vec![time], values: vec![1.0], ..Samples::default() };
            builder.add(KEY.id(labels.as_bytes()), labels, &samples).unwrap();
        }
        Arc::new(Reader::open(&self.files, &builder.finish().unwrap().path).unwrap())
    }

    fn catalog(&self, id: u128, sources: &[Source], part_bytes_max: usize) -> Arc<Catalog> {
        Arc::new(self.build(id, part_bytes_max).run(sources, &mut || true).unwrap().unwrap())
    }

    fn build(&self, id: u128, part_bytes_max: usize) -> Build<'_> {
        let memory = Ledger::unlimited().charge(Share::Maintenance, 0);
        let dir = Path::new(DIR);
        Build { files: &self.files, dir, shard: Shard(3), id, key: KEY, part_bytes_max, free_min: 0, memory }
    }

    /// Returns the group of one block with `series`.
    fn group(&self, series: &[Labels]) -> Group {
        let block = self.block(1, series);
        let catalog = self.catalog(9, &[Source::Block(block.clone())], usize::MAX);
        Group::divide(&[block], [catalog]).remove(0)
    }
}

/// Returns the series that match, or `None` if the catalog fails.
fn select(group: &Group, matchers: &[Matcher]) -> Option<Found> {
    let mut found = Found::new();
    let is_done = group.select(matchers, TimeRange::ALL, &|_| true, &mut |labels, places| {
        let mut samples = Samples::default();
        for place in places {
            SampleCursor::default().read(place.block(), place.series(), TimeRange::ALL, &mut samples)?;
        }
        assert_eq!(found.insert(Labels::from_canonical(labels), samples.timestamps), None);
        Ok(true)
    });
    is_done.unwrap().then_some(found)
}

fn is_match(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
}

/// Returns enough series for a dictionary of several levels, and for lists outside of it.
fn many_series() -> Vec<Labels> {
    let series = |number: u32| {
        let pod =
            format!("{}-{:x}", ["api", "db", "web"][number as usize % 3], number.wrapping_mul(2_654_435_761));
        let mode = (number % 7).to_string();
        Labels::from_pairs([
            ("__name__", "m"),
            ("mode", &*mode),
            ("pod", &*pod),
            ("zone", &*(number % 2).to_string()),
        ])
    };
    (0..6_000).map(|number| series(number).unwrap()).collect()
}

proptest! {
    #[test]
    fn catalog_of_blocks_and_catalogs_finds_the_series_of_its_blocks(
        contents in prop::collection::vec(label_sets().prop_filter("empty", |sets| !sets.is_empty()), 1..6),
        part_bytes_max in prop::sample::select(vec![0, 2_000, usize::MAX]),
        split in 1usize..6,
        matchers in matchers(),
    ) {
        let disk = Disk::new();
        let blocks = Vec::from_iter((1..).zip(&contents).map(|(time, series)| disk.block(time, series)));
        let mut sources = Vec::from_iter(blocks.iter().cloned().map(Source::Block));
        let earlier = Vec::from_iter(sources.drain(..split.min(blocks.len())));
        sources.push(Source::Catalog(disk.catalog(8, &earlier, part_bytes_max)));
        let group = Group::divide(&blocks, [disk.catalog(9, &sources, part_bytes_max)]).remove(0);

        let mut expected = Found::new();
        for (time, series) in (1..).zip(&contents) {
            let matching = series.iter().filter(|labels| is_match(labels, &matchers));
            matching.for_each(|labels| expected.entry(labels.clone()).or_default().push(time));
        }
        prop_assert_eq!(select(&group, &matchers), Some(expected.clone()));

        for name in [None, Some("job")] {
            let mut texts = BTreeSet::new();
            prop_assert!(group.visit_texts(name, &matchers, &mut |text, _| _ = texts.insert(text.to_owned())).unwrap());
            let labels = expected.keys().flat_map(Labels::iter).filter(|label| name.is_none_or(|name| name == label.0));
            let wanted = labels.map(|label| if name.is_some() { label.1 } else { label.0 }.to_owned());
            prop_assert_eq!(texts, wanted.collect());
        }

        for labels in expected.keys() {
            let mut is_found = false;
            group.find(&[KEY.id(labels.as_bytes())], TimeRange::ALL, &mut |found, _| {
                is_found |= found == labels.as_bytes();
                Ok(true)
            }).unwrap();
            prop_assert!(is_found, "{}", labels);
        }
    }
}

/// A file that this test cannot read needs a new version, so that nodes replace the catalogs that they have.
#[test]
fn golden_catalog_answers_like_a_new_one() {
    let disk = Disk::new();
    let block = golden("block-v4", Vec::new);
    let blocks = [Arc::new(Reader::from_bytes(&block, Path::new("golden.block")).unwrap())];
    let new = disk.catalog(9, &[Source::Block(blocks[0].clone())], usize::MAX);

    let path = Path::new(DIR).join("golden");
    let bytes = golden("catalog-v1", || disk.vfs.read(new.path()).unwrap());
    disk.vfs.open(&path, OpenMode::Create).unwrap().write_all_at(&bytes, 0).unwrap();
    let old = Arc::new(Catalog::open(&disk.files, &path, 9).unwrap());

    let [old, new] = [old, new].map(|catalog| Group::divide(&blocks, [catalog]).remove(0));
    for matchers in [&[][..], &[Matcher::equal("instance", "b:9100")]] {
        let found = select(&old, matchers).unwrap();
        assert!(!found.is_empty());
        assert_eq!(Some(found), select(&new, matchers));
    }
}

#[test]
fn deep_dictionary_answers_exact_and_regular_matchers() {
    let series = many_series();
    let group = Disk::new().group(&series);
    assert!(group.catalog().unwrap().summary.parts[0].root.height >= 2);

    let pod = |number: usize| series[number].get("pod").unwrap();
    let two = format!("{}|{}|absent", pod(5), pod(4_000));
    let mut cases = vec![vec![Matcher::equal("pod", "db-")], vec![Matcher::equal("pod", "zz")]];
    for regex in ["db-.*", "web-a.*", "(api|web)-f[0-3].*", ".*ab", "db-[^0-9].+|", "x.*", &two] {
        for op in [MatchOp::Matches, MatchOp::NotMatches] {
            let matcher = Matcher::new("pod", op, regex).unwrap();
            cases.extend([vec![matcher.clone()], vec![matcher, Matcher::equal("mode", "3")]]);
        }
    }
    cases.extend(
        (0..6_000).step_by(61).map(|at| vec![Matcher::equal("pod", pod(at)), Matcher::equal("zone", "1")]),
    );

    for matchers in cases {
        let expected =
            BTreeSet::from_iter(series.iter().filter(|labels| is_match(labels, &matchers)).cloned());
        assert!(select(&group, &matchers).unwrap().into_keys().eq(expected), "{matchers:?}");
    }
}

#[test]
fn labels_longer_than_a_page_are_found() {
    let value = |number: u32| format!("{number}{}", "x".repeat(9_000));
    let series =
        Vec::from_iter((0..40).map(|number| Labels::from_pairs([("long", &*value(number))]).unwrap()));
    let group = Disk::new().group(&series);
    for number in 0..40 {
        let found = select(&group, &[Matcher::equal("long", value(number))]).unwrap();
        assert!(found.keys().eq([&series[number as usize]]));
    }
}

#[test]
fn flipped_bit_in_any_page_gives_the_right_answer_or_none() {
    let series = many_series();
    let disk = Disk::new();
    let group = disk.group(&series);
    let path = group.catalog().unwrap().path();
    let matchers = [Matcher::new("pod", MatchOp::Matches, ".*").unwrap(), Matcher::equal("zone", "1")];
    let expected = select(&group, &matchers).unwrap();

    let mut noticed = 0;
    for at in (7..group.catalog().unwrap().bytes()).step_by(3 * pages::PAGE + 1) {
        disk.vfs.flip_bit(path, at, 2).unwrap();
        if let Ok(catalog) = Catalog::open(&disk.files, path, 9) {
            let found = select(&Group::divide(group.blocks(), [Arc::new(catalog)])[0], &matchers);
            noticed += usize::from(found.is_none());
            assert!(found.is_none_or(|found| found == expected), "at {at}");
        }
        disk.vfs.flip_bit(path, at, 2).unwrap();
    }
    assert!(noticed > 10, "{noticed}");
}

#[test]
fn shortcut_does_not_return_damaged_samples() {
    let disk = Disk::new();
    let group = disk.group(&many_series()[..5]);
    disk.vfs.flip_bit(&group.blocks()[0].meta().path, 17, 1).unwrap();

    let read = group.select(&[], TimeRange::ALL, &|_| true, &mut |_, places| {
        assert!(places[0].series().shortcut.is_some());
        SampleCursor::default().read(
            places[0].block(),
            places[0].series(),
            TimeRange::ALL,
            &mut Samples::default(),
        )?;
        Ok(true)
    });
    assert_matches!(read, Err(Error::Corrupt { path, .. }) if path == group.blocks()[0].meta().path);
    assert!(!group.catalog().unwrap().is_damaged());
}

#[test]
fn catalog_is_not_used_for_another_file_with_the_same_id() {
    let series = many_series();
    let catalog = Disk::new().group(&series[..5]).catalog().cloned();
    let groups = Group::divide(&[Disk::new().block(1, &series[5..10])], catalog);
    assert!(groups[0].catalog().is_none());
}

#[test]
fn truncated_or_renamed_file_is_not_opened() {
    let disk = Disk::new();
    let group = disk.group(&many_series());
    let path = group.catalog().unwrap().path();
    assert!(Catalog::open(&disk.files, path, 10).is_err());

    for len in [group.catalog().unwrap().bytes() - 1, 2 * pages::PAGE as u64, 3, 0] {
        disk.vfs.open(path, OpenMode::Write).unwrap().set_len(len).unwrap();
        assert!(Catalog::open(&disk.files, path, 9).is_err(), "{len}");
    }
}

#[test]
fn cancelled_build_leaves_no_file() {
    let disk = Disk::new();
    let sources = [Source::Block(disk.block(1, &many_series()))];
    let mut calls = 0..20;
    assert!(disk.build(9, usize::MAX).run(&sources, &mut || calls.next().is_some()).unwrap().is_none());
    assert_eq!(disk.vfs.list(Path::new(DIR)).unwrap().len(), 1);
}

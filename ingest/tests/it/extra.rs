//! Tests of extra labels in remote write.

use crate::sink::{KEY, Memory};
use ingest::remote_write::encode::{self, Exemplar, Series};
use ingest::remote_write::{Protocol, Seen, decode};
use ingest::{Limits, add_labels, store};
use model::Batch;

#[test]
fn extra_labels_are_set_on_series_and_exemplars() {
    let extra = [("site", "north"), ("gone", ""), ("z", "1")].map(|(n, v)| (n.to_owned(), v.to_owned()));
    let exemplars = vec![Exemplar { labels: vec![("id".into(), "x".into())], value: 0.5, timestamp: 5 }];
    let series = [
        Series {
            exemplars,
            ..Series::new(&[("__name__", "a"), ("gone", "x"), ("site", "old")], &[(5, 1.0)])
        },
        Series::new(&[("zone", "1"), ("__name__", "unsorted")], &[(5, 2.0)]),
    ];
    for (protocol, body) in [(Protocol::V1, encode::v1(&series, &[])), (Protocol::V2, encode::v2(&series))] {
        let (sink, seen, limits) = (Memory::default(), Seen::default(), Limits::default());
        let write = |limits: &Limits| {
            let mut batch = Batch { bytes: body.clone(), ..Batch::default() };
            let decoded = decode(protocol, &mut batch, KEY, &seen, limits).unwrap();
            add_labels(&mut batch, &extra, KEY, limits).unwrap();
            store(&sink, &mut batch.into(), decoded, limits).unwrap()
        };
        let over = write(&Limits { labels_max: 2, ..limits.clone() });
        assert!(over.problems.text().contains("limits.labels_per_series_max"), "{over:?}");
        assert!(sink.dump().is_empty() && sink.exemplars().is_empty());
        assert!(write(&limits).problems.is_empty());
        assert_eq!(
            sink.dump(),
            [r#"a{site="north", z="1"} 5=1"#, r#"unsorted{site="north", z="1", zone="1"} 5=2"#]
        );
        assert_eq!(sink.exemplars(), [r#"a{site="north", z="1"} 5 0.5 {id="x"}"#]);
        assert!(write(&limits).series_checked <= 1, "a known, sorted series needs no validation");
    }
}

//! Tests of histogram arithmetic and estimates.

use super::float::FloatHistogram;
use super::*;
use proptest::prelude::*;

fn sample(schema: i32, first: i32, buckets: &[f64], zero: f64, zero_threshold: f64) -> FloatHistogram {
    let custom_values = if schema == CUSTOM_BUCKETS_SCHEMA { vec![1.0, 2.0, 5.0, 10.0] } else { vec![] };
    FloatHistogram::from(&Histogram {
        reset_hint: ResetHint::Unknown,
        schema,
        zero_threshold,
        sum: buckets.iter().sum::<f64>() * 2.0,
        counts: Counts::Float {
            count: buckets.iter().sum::<f64>() + zero,
            zero,
            positive: buckets.to_vec(),
            negative: vec![],
        },
        positive_spans: vec![Span { offset: first, length: buckets.len() as u32 }],
        negative_spans: vec![],
        custom_values,
    })
}

fn counts() -> impl Strategy<Value = Vec<f64>> {
    prop::collection::vec((0u8..9).prop_map(f64::from), 1..9)
}

fn any_histogram() -> impl Strategy<Value = FloatHistogram> {
    (-1i32..4, -9i32..9, counts(), 0u8..5, prop_oneof![Just(0.001), Just(0.5), Just(1.5)]).prop_map(
        |(schema, first, buckets, zero, width)| sample(schema, first, &buckets, f64::from(zero), width),
    )
}

/// Returns the total count of all buckets.
fn found(histogram: &FloatHistogram) -> f64 {
    histogram.buckets().map(|bucket| bucket.count).sum()
}

/// Returns whether no bucket overlaps the zero bucket.
fn is_apart(histogram: &FloatHistogram) -> bool {
    histogram.buckets().eq(histogram.nominal_buckets())
}

#[test]
fn a_zero_bucket_that_grows_to_any_bound_is_no_reset() {
    for schema in EXPONENTIAL_SCHEMAS {
        for index in -60..60 {
            let before = sample(schema, index, &[60.0, 40.0], 0.0, 0.0);
            let bound = before.layout.upper(index);
            assert!(!sample(schema, index + 1, &[41.0], 60.0, bound).was_reset_since(&before));
            assert!(sample(schema, index + 1, &[41.0], 60.0, bound.next_up()).was_reset_since(&before));
        }
    }
}

#[test]
fn a_counter_was_reset_if_any_bucket_fell() {
    let before = sample(1, 0, &[1.0, 2.0, 3.0], 1.0, 0.001);
    let is_reset = |now: &FloatHistogram| now.was_reset_since(&before);
    assert!(!is_reset(&before));
    assert!(!is_reset(&sample(1, 0, &[1.0, 2.0, 3.0, 1.0], 1.0, 0.001)));
    assert!(is_reset(&sample(1, 0, &[2.0, 1.0, 9.0], 1.0, 0.001)));
    assert!(is_reset(&sample(1, 1, &[2.0, 9.0], 1.0, 0.001)), "a bucket is gone");
    assert!(!is_reset(&sample(0, 0, &[1.0, 5.0], 1.0, 0.001)), "counters may get coarser");
    assert!(is_reset(&sample(2, 0, &[9.0, 9.0], 1.0, 0.001)), "but not finer");
    let bound = Layout::Exponential(1).upper(1);
    assert!(!is_reset(&sample(1, 2, &[3.0], 4.0, bound)), "the zero bucket may take others in");
    assert!(is_reset(&sample(1, 2, &[3.0], 4.0, 1.2)), "but not halves");
    assert!(is_reset(&sample(CUSTOM_BUCKETS_SCHEMA, 0, &[9.0], 0.0, 0.0)));
}

#[test]
fn exponential_and_custom_buckets_have_no_sum() {
    let mut sum = sample(0, 0, &[1.0], 0.0, 0.0);
    assert_eq!(sum.add(&sample(CUSTOM_BUCKETS_SCHEMA, 0, &[1.0], 0.0, 0.0)), Err(Incompatible));
}

#[test]
fn samples_of_a_series_share_what_they_have_in_common() {
    let first = sample(CUSTOM_BUCKETS_SCHEMA, 0, &[1.0, 2.0], 0.0, 0.0);
    let second = FloatHistogram::new(&first.to_sample(), Some(&first));
    assert!(second.is_same(&first));
    let (Layout::Custom(a), Layout::Custom(b)) = (&first.layout, &second.layout) else {
        panic!("not custom")
    };
    assert!(std::sync::Arc::ptr_eq(a, b));
}

proptest! {
    #[test]
    fn sums_lose_no_observation_and_do_not_depend_on_the_order(a in any_histogram(), b in any_histogram()) {
        let (mut ab, mut ba) = (a.clone(), b.clone());
        prop_assert_eq!(ab.add(&b), Ok(Combined::default()));
        ba.add(&a).unwrap();
        prop_assert!(ab.is_same(&ba), "{:?} {:?}", ab, ba);
        prop_assert_eq!(found(&ab), found(&a) + found(&b));
        prop_assert_eq!(ab.count, found(&ab));
        prop_assert!(!ab.was_reset_since(&a) && !ab.was_reset_since(&b));
    }

    #[test]
    fn both_parts_make_the_whole(h in any_histogram(), at in 0.01f64..20.0) {
        let (below, above) = (h.part(KeptSide::Below, at), h.part(KeptSide::Above, at));
        prop_assert!((below.count + above.count - h.count).abs() < 1e-9);
        if h.count > 0.0 && is_apart(&h) {
            // Empty buckets tell `fraction` on which side the zero bucket lies, but `part` drops them first.
            let mut h = h.clone();
            h.compact();
            prop_assert!((h.fraction(f64::NEG_INFINITY, at) * h.count - below.count).abs() < 1e-9);
        }
    }

    #[test]
    fn a_quantile_has_its_share_below_it(h in any_histogram(), q in 0.001f64..0.999) {
        prop_assume!(h.count > 0.0 && h.buckets().all(|bucket| bucket.lower < bucket.upper));
        let value = h.quantile(q);
        let below = h.fraction(f64::NEG_INFINITY, value);
        // Compare fractions rather than values: all values in a run of empty buckets have the same fraction.
        prop_assert!((below - q).abs() < 1e-9, "{} has {} below it", value, below);
    }

    #[test]
    fn the_same_comes_back_as_a_sample(h in any_histogram()) {
        prop_assert!(FloatHistogram::from(&h.to_sample()).is_same(&h));
    }
}

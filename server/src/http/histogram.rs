//! Native histograms in JSON: `{"count":"…","sum":"…","buckets":[[boundaries,"lower","upper","count"],…]}`.
//!
//! `boundaries` says which bucket bounds are inclusive: 0 the upper, 1 the lower, 2 neither, 3 both.

use super::json::{Json, put_float};
use model::histogram::FloatHistogram;

pub fn write(json: &mut Json, histogram: &FloatHistogram) {
    let quoted = |json: &mut Json, value: f64| {
        json.0.push(b'"');
        put_float(&mut json.0, value);
        json.0.push(b'"');
    };
    json.raw("{\"count\":");
    quoted(json, histogram.count);
    json.raw(",\"sum\":");
    quoted(json, histogram.sum);
    let mut buckets = histogram.buckets().peekable();
    if buckets.peek().is_some() {
        json.raw(",\"buckets\":").list(buckets, |json, bucket| {
            json.raw("[").int(bucket.ends as i64);
            for value in [bucket.lower, bucket.upper, bucket.count] {
                json.raw(",");
                quoted(json, value);
            }
            json.raw("]");
        });
    }
    json.raw("}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Histogram;
    use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Counts, ResetHint, Span};

    fn print(histogram: &Histogram) -> String {
        let mut json = Json::default();
        write(&mut json, &histogram.into());
        String::from_utf8(json.0).unwrap()
    }

    fn exponential() -> Histogram {
        Histogram {
            reset_hint: ResetHint::Unknown,
            schema: 0,
            zero_threshold: 0.001,
            sum: 18.4,
            counts: Counts::Integer { count: 12, zero: 2, positive: vec![1, 0, 3], negative: vec![4, 2] },
            positive_spans: vec![Span { offset: 0, length: 2 }, Span { offset: 1, length: 1 }],
            negative_spans: vec![Span { offset: 1, length: 2 }],
            custom_values: vec![],
        }
    }

    #[test]
    fn buckets_go_from_the_lowest_to_the_highest_and_empty_ones_are_left_out() {
        assert_eq!(
            print(&exponential()),
            r#"{"count":"12","sum":"18.4","buckets":[[1,"-4","-2","2"],[1,"-2","-1","4"],[3,"-0.001","0.001","2"],[0,"0.5","1","1"],[0,"4","8","3"]]}"#
        );
    }

    #[test]
    fn buckets_have_the_bounds_of_prometheus_and_end_at_the_zero_threshold() {
        let histogram = Histogram {
            schema: 1,
            zero_threshold: 1.25,
            counts: Counts::Integer { count: 3, zero: 0, positive: vec![1], negative: vec![2] },
            positive_spans: vec![Span { offset: 1, length: 1 }],
            negative_spans: vec![Span { offset: 1, length: 1 }],
            ..exponential()
        };
        assert_eq!(
            print(&histogram),
            r#"{"count":"3","sum":"18.4","buckets":[[1,"-1.414213562373095","-1.25","2"],[0,"1.25","1.414213562373095","1"]]}"#
        );
    }

    /// Unlike Prometheus, Sarsen deliberately lists a zero bucket with a negative count.
    #[test]
    fn a_zero_bucket_with_a_negative_count_is_listed() {
        let histogram = Histogram {
            counts: Counts::Float { count: -2.0, zero: -2.0, positive: vec![], negative: vec![] },
            positive_spans: vec![],
            negative_spans: vec![],
            ..exponential()
        };
        assert_eq!(print(&histogram), r#"{"count":"-2","sum":"18.4","buckets":[[3,"-0.001","0.001","-2"]]}"#);
    }

    #[test]
    fn custom_bounds_end_at_infinity() {
        let histogram = Histogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            zero_threshold: 0.0,
            counts: Counts::Float { count: 6.0, zero: 0.0, positive: vec![1.0, 2.0, 3.0], negative: vec![] },
            positive_spans: vec![Span { offset: 0, length: 3 }],
            negative_spans: vec![],
            custom_values: vec![5.0, 10.0],
            ..exponential()
        };
        assert_eq!(
            print(&histogram),
            r#"{"count":"6","sum":"18.4","buckets":[[3,"-Inf","5","1"],[0,"5","10","2"],[0,"10","+Inf","3"]]}"#
        );
    }
}

//! The functions of [`common::time`] for [`Timestamp`].

pub use common::time::{millis, parse_span_ms};

use model::Timestamp;

pub fn now() -> Timestamp {
    Timestamp(common::time::now_ms())
}

pub fn parse_time(text: &str) -> Option<Timestamp> {
    common::time::parse_human_time(text, now().0).map(Timestamp)
}

pub fn print_rfc3339(time: Timestamp) -> String {
    common::time::print_rfc3339(time.0)
}

#[cfg(test)]
mod tests {
    #[test]
    fn durations_are_read_as_in_promql() {
        for text in
            "0 00 1ms 1m1ms 1ms1m 1m1s 1mss 1ss 1y1w1d1h1m1s1ms 1s1s m 1mh 1h0 292y 293y +1s 1S".split(' ')
        {
            let promql = query::parser::literal::duration(text).ok();
            assert_eq!(common::time::parse_duration_ms(text), promql, "{text}");
        }
    }
}

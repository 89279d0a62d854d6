//! Date functions. They take Unix seconds and use UTC.

use jiff::civil::DateTime;
use jiff::tz::Offset;

pub fn minute(seconds: f64) -> f64 {
    part(seconds, |d| d.minute())
}

pub fn hour(seconds: f64) -> f64 {
    part(seconds, |d| d.hour())
}

pub fn day_of_month(seconds: f64) -> f64 {
    part(seconds, |d| d.day())
}

pub fn day_of_week(seconds: f64) -> f64 {
    part(seconds, |d| d.weekday().to_sunday_zero_offset())
}

pub fn day_of_year(seconds: f64) -> f64 {
    part(seconds, |d| d.day_of_year())
}

pub fn days_in_month(seconds: f64) -> f64 {
    part(seconds, |d| d.days_in_month())
}

pub fn month(seconds: f64) -> f64 {
    part(seconds, |d| d.month())
}

pub fn year(seconds: f64) -> f64 {
    let (cycles, date) = date(seconds);
    f64::from(date.year()) + 400.0 * cycles as f64
}

/// Extracts a date component that is the same in every 400-year cycle, that is, any component but the year.
fn part<N: Into<f64>>(seconds: f64, part: fn(DateTime) -> N) -> f64 {
    part(date(seconds).1).into()
}

/// Seconds in 400 years, after which the Gregorian calendar repeats, including weekdays.
const CYCLE: i64 = 146_097 * 86_400;

/// Splits a time into the number of 400-year cycles since 1970 and the equivalent date in the first cycle. NaN and
/// values outside the `i64` range are treated as 2^63 seconds, as in Prometheus on amd64.
fn date(seconds: f64) -> (i64, DateTime) {
    const END: f64 = (1u64 << 63) as f64;
    let (unix, beyond) = if (-END..END).contains(&seconds) { (seconds as i64, 0) } else { (i64::MAX, 1) };
    let within = jiff::Timestamp::from_second(unix.rem_euclid(CYCLE) + beyond);
    let within = within.expect("BUG: 400 years after 1970 are beyond the calendar");
    (unix.div_euclid(CYCLE), Offset::UTC.to_datetime(within))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_dates() {
        assert_eq!(day_of_week(0.0), 4.0);
        assert_eq!(days_in_month(1454284800.0), 29.0);
        assert_eq!(day_of_year(1483191420.0), 366.0);
        assert_eq!(year(-1.0), 1969.0);
    }

    /// The expected values come from Prometheus.
    #[test]
    fn there_are_dates_for_all_numbers() {
        let parts = |seconds| {
            let functions = [year, month, day_of_month, day_of_week, day_of_year, days_in_month, hour];
            functions.map(|part| part(seconds))
        };
        assert_eq!(parts(1e12), [33658.0, 9.0, 27.0, 5.0, 270.0, 30.0, 1.0]);
        assert_eq!(parts(-1e12), [-29719.0, 4.0, 5.0, 2.0, 95.0, 30.0, 22.0]);
        assert_eq!((year(9.2e18), year(-9.2e18)), (291536396232.0, -291536392293.0));
        for beyond in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e19] {
            assert_eq!(parts(beyond), [292277026596.0, 12.0, 4.0, 0.0, 339.0, 31.0, 15.0]);
        }
    }
}

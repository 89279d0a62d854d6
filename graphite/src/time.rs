//! Graphite's times and intervals, in seconds and in UTC.

use crate::{Error, Result};
use jiff::civil::Date;
use jiff::tz::TimeZone;

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
pub(crate) const WEEK: i64 = 7 * DAY;
const MONTH: i64 = 30 * DAY;
const YEAR: i64 = 365 * DAY;

/// Maximum magnitude of a time, an interval or a step. Sums of thousands of them do not overflow in milliseconds.
pub(crate) const SECONDS_MAX: i64 = 1000 * YEAR;

/// The times after `from`, up to and including `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub from: i64,
    pub until: i64,
}

impl Range {
    /// Parses the parameters `from` and `until`. Reversed times are swapped.
    pub fn parse(from: &str, until: &str, now: i64) -> Result<Range> {
        let from = parse_time(from, now)?;
        let until = parse_time(until, now)?;
        Ok(Range { from: from.min(until), until: from.max(until) })
    }
}

/// Returns the last multiple of `step` that is not after `time`.
pub(crate) fn floor(time: i64, step: i64) -> i64 {
    time - time.rem_euclid(step)
}

/// Returns the length of the unit whose name begins like `name`.
fn unit(name: &str) -> Option<i64> {
    let units =
        [("s", 1), ("min", MINUTE), ("h", HOUR), ("d", DAY), ("w", WEEK), ("mon", MONTH), ("y", YEAR)];
    units.into_iter().find_map(|(prefix, seconds)| name.starts_with(prefix).then_some(seconds))
}

/// Parses a signed interval such as `-1h30min`.
pub(crate) fn parse_interval(text: &str) -> Option<i64> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    let mut seconds = 0i64;
    loop {
        let (digits, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (name, tail) = tail.split_at(tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len()));
        seconds = seconds.checked_add(digits.parse::<i64>().ok()?.checked_mul(unit(name)?)?)?;
        rest = tail;
        if rest.is_empty() {
            return (seconds <= SECONDS_MAX).then_some(if text.starts_with('-') {
                -seconds
            } else {
                seconds
            });
        }
    }
}

/// Parses Unix seconds, or a time of day and a day with an optional offset: `now`, `-6h`, `04:00_20270131`, `yesterday+2h`.
pub fn parse_time(text: &str, now: i64) -> Result<i64> {
    let plain = text.to_ascii_lowercase().replace(['_', ',', ' '], "");
    let (reference, offset) = plain.split_at(plain.find(['+', '-']).unwrap_or(plain.len()));
    let offset = if offset.is_empty() { Some(0) } else { parse_interval(offset) };

    let time = parse_reference(reference, now).zip(offset).map(|(time, offset)| time.saturating_add(offset));
    time.filter(|time| time.abs() <= SECONDS_MAX).ok_or_else(|| {
        Error::Invalid(format!(
            "invalid time `{text:.60}`; use Unix seconds, `now`, an offset such as `-6h` or `-5min`, or `HH:MM_YYYYMMDD`"
        ))
    })
}

fn parse_reference(text: &str, now: i64) -> Option<i64> {
    if matches!(text, "" | "now") {
        return Some(now);
    }
    if let Some(day) = parse_day(text, now) {
        return Some(day);
    }
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }

    let (seconds, day) = if let Some(day) = text.strip_prefix("noon") {
        (12 * HOUR, day)
    } else if let Some(day) = text.strip_prefix("midnight") {
        (0, day)
    } else {
        let (hour, rest) = text.split_once(':')?;
        let (minute, day) = rest.split_at_checked(2)?;
        let time = jiff::civil::Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok()?;
        (i64::from(time.hour()) * HOUR + i64::from(time.minute()) * MINUTE, day)
    };
    Some(parse_day(day, now)? + seconds)
}

/// Returns the start of a day.
fn parse_day(text: &str, now: i64) -> Option<i64> {
    let format = match text {
        "" | "today" => return Some(floor(now, DAY)),
        "yesterday" => return Some(floor(now, DAY) - DAY),
        "tomorrow" => return Some(floor(now, DAY) + DAY),
        _ if text.rsplit_once('/').is_some_and(|(_, year)| year.len() == 2) => "%m/%d/%y",
        _ if text.contains('/') => "%m/%d/%Y",
        _ if text.len() == 8 => "%Y%m%d",
        _ => return None,
    };
    start_of(Date::strptime(format, text).ok().filter(|date| date.year() > 1900)?)
}

fn start_of(date: Date) -> Option<i64> {
    Some(TimeZone::UTC.to_timestamp(date.into()).ok()?.as_second())
}

/// Returns the start of the calendar unit that `time` is in. Weeks begin on Monday, or as in `weeks7` on another day.
pub(crate) fn align(time: i64, name: &str) -> Option<i64> {
    let date = TimeZone::UTC.to_datetime(jiff::Timestamp::from_second(time).ok()?).date();
    match unit(name)? {
        YEAR => start_of(date.first_of_year()),
        MONTH => start_of(date.first_of_month()),
        WEEK => {
            let first = name.chars().last()?.to_digit(10).unwrap_or(1);
            let days = (i64::from(date.weekday().to_monday_one_offset()) - i64::from(first)).rem_euclid(7);
            Some(floor(time, DAY) - days * DAY)
        }
        seconds => Some(floor(time, seconds)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Friday, 8 January 2027, 00:00.
    const TODAY: i64 = 1_799_366_400;
    const NOW: i64 = TODAY + 10 * HOUR + 7;

    #[test]
    fn times_are_parsed_in_each_form() {
        for (text, expected) in [
            ("now", NOW),
            ("-6h", NOW - 6 * HOUR),
            ("now-1d12hours", NOW - 36 * HOUR),
            ("-5min", NOW - 300),
            ("-1mon", NOW - 30 * DAY),
            ("1700000000", 1_700_000_000),
            ("20270108", TODAY),
            ("04:30_20270107", TODAY - DAY + 270 * MINUTE),
            ("01/08/27", TODAY),
            ("noon yesterday", TODAY - 12 * HOUR),
            ("midnight+1h", TODAY + HOUR),
        ] {
            assert_eq!(parse_time(text, NOW).unwrap(), expected, "{text}");
        }
        for text in ["-5m", "-h", "-5", "25:00", "soon", "-99999999999999999y", "1700000000000", "1:é0"] {
            assert!(parse_time(text, NOW).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_aligned_to_calendar_units() {
        let days_before = |name| (TODAY - align(NOW, name).unwrap()) / DAY;
        assert_eq!(["days", "weeks", "weeks7", "months", "years"].map(days_before), [0, 4, 5, 7, 7]);
    }
}

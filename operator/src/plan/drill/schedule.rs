//! Cron schedules in UTC, with five fields: minute, hour, day of month, month and day of week.

use super::super::observed::Ms;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const DAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
/// Maximum number of days to search for the next match. February 29 can be eight years away, and cron cannot also
/// require a particular weekday.
const DAYS_MAX: usize = 9 * 366;

/// A parsed cron schedule. Each field is a bit set of the matching values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both day fields are restricted. As in cron, a day then needs to match only one of them.
    is_either: bool,
}

impl Schedule {
    /// Parses the five fields. Fails if a field is invalid or the schedule never matches.
    pub fn parse(text: &str) -> Result<Schedule, String> {
        let fields: Vec<&str> = text.split_ascii_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(format!("{text:?} has {} fields and not five", fields.len()));
        };
        let weekdays = field(weekday, 0, 7, &DAYS)?;
        let schedule = Schedule {
            minutes: field(minute, 0, 59, &[])?,
            hours: field(hour, 0, 23, &[])?,
            days: field(day, 1, 31, &[])?,
            months: field(month, 1, 12, &MONTHS)?,
            // Both 0 and 7 mean Sunday.
            weekdays: weekdays | weekdays >> 7,
            is_either: !day.starts_with('*') && !weekday.starts_with('*'),
        };
        match schedule.next(0) {
            Some(_) => Ok(schedule),
            None => Err(format!("{text:?} is never")),
        }
    }

    /// Returns the first matching time after `now`.
    pub fn next(&self, now: Ms) -> Option<Ms> {
        let minute = Timestamp::from_second(now.div_euclid(60_000) * 60 + 60).ok()?;
        let from = minute.to_zoned(TimeZone::UTC).datetime();
        let mut day = from.date();
        for _ in 0..DAYS_MAX {
            let first = if day == from.date() { (from.hour(), from.minute()) } else { (0, 0) };
            if let Some((hour, minute)) = self.time(first).filter(|_| self.is_on(day)) {
                let at = day.at(hour, minute, 0, 0).to_zoned(TimeZone::UTC).ok()?;
                return Some(at.timestamp().as_millisecond());
            }
            day = day.checked_add(1.day()).ok()?;
        }
        None
    }

    fn is_on(&self, day: Date) -> bool {
        let has = |bits: u64, number: i8| bits >> number & 1 == 1;
        let (by_month, by_week) =
            (has(self.days, day.day()), has(self.weekdays, day.weekday().to_sunday_zero_offset()));
        has(self.months, day.month())
            && if self.is_either { by_month || by_week } else { by_month && by_week }
    }

    /// Returns the first matching time of day at or after `hour:minute`.
    fn time(&self, (hour, minute): (i8, i8)) -> Option<(i8, i8)> {
        let first = |bits: u64, from: i8| (from..60).find(|number| bits >> number & 1 == 1);
        match first(self.minutes, minute).filter(|_| self.hours >> hour & 1 == 1) {
            Some(minute) => Some((hour, minute)),
            None => Some((first(self.hours, hour + 1)?, first(self.minutes, 0)?)),
        }
    }
}

/// Parses a comma-separated list of numbers, names, ranges and steps into a bit set.
fn field(text: &str, min: u8, max: u8, names: &[&str]) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not among {min} to {max}");
    let number = |word: &str| {
        let named = names.iter().position(|name| name.eq_ignore_ascii_case(word));
        // The first name has the value `min`: 1 for months and 0 for weekdays.
        let number = named.map(|place| place as u8 + min).or_else(|| word.parse().ok());
        number.filter(|number| (min..=max).contains(number)).ok_or_else(wrong)
    };
    let mut bits = 0;
    for part in text.split(',') {
        let (range, step) = part.split_once('/').map_or((part, None), |(range, step)| (range, Some(step)));
        let (first, last) = match range.split_once('-') {
            _ if range == "*" => (min, max),
            Some((first, last)) => (number(first)?, number(last)?),
            // `5/10` means every 10, starting at 5.
            None if step.is_some() => (number(range)?, max),
            None => (number(range)?, number(range)?),
        };
        let step: u8 = step.unwrap_or("1").parse().map_err(|_| wrong())?;
        if first > last || step == 0 {
            return Err(wrong());
        }
        bits |= (first..=last).step_by(step.into()).fold(0, |bits, number| bits | 1 << number);
    }
    Ok(bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Ms {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[track_caller]
    fn check(schedule: &str, now: &str, expected: &[&str]) {
        let schedule = Schedule::parse(schedule).unwrap();
        let mut now = at(now);
        for expected in expected {
            now = schedule.next(now).unwrap();
            assert_eq!(now, at(expected), "{}", Timestamp::from_millisecond(now).unwrap());
        }
    }

    #[test]
    fn the_next_time_is_the_first_after_now() {
        // 2026-01-01 is a Thursday.
        let now = "2026-01-01T10:00:00Z";
        check("0 10 * * *", now, &["2026-01-02T10:00:00Z", "2026-01-03T10:00:00Z"]);
        check("0 10 * * *", "2026-01-01T09:59:59.999Z", &["2026-01-01T10:00:00Z"]);
        check("*/20 * * * *", now, &["2026-01-01T10:20:00Z", "2026-01-01T10:40:00Z", "2026-01-01T11:00:00Z"]);
        check(
            "5/30 8-9 * * *",
            now,
            &["2026-01-02T08:05:00Z", "2026-01-02T08:35:00Z", "2026-01-02T09:05:00Z"],
        );
        check("0 10 * * TUE", now, &["2026-01-06T10:00:00Z", "2026-01-13T10:00:00Z"]);
        check("0 0 * * 7", now, &["2026-01-04T00:00:00Z"]);
        check("0 0 * * sun,sat", now, &["2026-01-03T00:00:00Z", "2026-01-04T00:00:00Z"]);
        check(
            "30 4 1 feb-mar *",
            now,
            &["2026-02-01T04:30:00Z", "2026-03-01T04:30:00Z", "2027-02-01T04:30:00Z"],
        );
        check("0 0 29 2 *", now, &["2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"]);
    }

    #[test]
    fn of_two_fields_for_days_one_is_enough() {
        check(
            "0 0 13 * FRI",
            "2026-01-01T00:00:00Z",
            &["2026-01-02T00:00:00Z", "2026-01-09T00:00:00Z", "2026-01-13T00:00:00Z"],
        );
        check("0 0 */2 * FRI", "2026-01-01T00:00:00Z", &["2026-01-09T00:00:00Z"]);
    }

    #[test]
    fn what_is_no_schedule_is_told() {
        for (text, word) in [
            ("", "0 fields"),
            ("0 10 * *", "4 fields"),
            ("60 * * * *", "0 to 59"),
            ("* 24 * * *", "0 to 23"),
            ("* * 0 * *", "1 to 31"),
            ("* * * 13 *", "1 to 12"),
            ("* * * * 8", "0 to 7"),
            ("* * * * MON-SUN", "0 to 7"),
            ("*/0 * * * *", "0 to 59"),
            ("5-1 * * * *", "0 to 59"),
            ("1,, * * * *", "0 to 59"),
            ("0 0 30 2 *", "never"),
        ] {
            let error = Schedule::parse(text).unwrap_err();
            assert!(error.contains(word), "{text}: {error}");
        }
    }
}

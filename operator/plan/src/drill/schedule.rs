//! Cron schedules in UTC, with five fields: minute, hour, day of month, month and day of week.

use super::super::observed::Ms;
use croner::Cron;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The name and the valid values of each field, for error messages.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of month", "1 to 31"),
    ("month", "1 to 12"),
    ("day of week", "0 to 7"),
];

#[derive(Debug)]
pub struct Schedule(Cron);

impl Schedule {
    /// Parses the five fields. Fails if a field is invalid or the schedule never matches.
    pub fn parse(text: &str) -> Result<Schedule, String> {
        // `SUN` is always 0. croner would read `0-SUN` as `0-7`, which is every day.
        let normal = text.to_uppercase().replace("-SUN", "-0");
        let fields: Vec<&str> = normal.split_ascii_whitespace().collect();
        let [_, _, day, _, weekday] = fields[..] else {
            return Err(format!("{text:?} has {} fields instead of 5", fields.len()));
        };
        // As in Vixie cron, a day must match both day fields if either starts with `*`, such as `*/2`.
        let both = day.starts_with('*') || weekday.starts_with('*');
        // `sloppy_ranges` allows `5/10`, which means every 10, starting at 5.
        let parser = CronParser::builder().dom_and_dow(both).sloppy_ranges(true).build();
        // croner's errors do not name the field, so check each field alone.
        for (index, (name, range)) in FIELDS.iter().enumerate() {
            let mut alone = ["*"; 5];
            alone[index] = fields[index];
            let parsed = parser.parse(&alone.join(" ")).map(|cron| cron.pattern);
            // The `L` and `W` extensions are not part of the CRD.
            if !parsed.is_ok_and(|cron| !cron.days.has_modifiers() && !cron.days_of_week.has_modifiers()) {
                return Err(format!("{text:?} has an invalid {name}: expected values from {range}"));
            }
        }
        let schedule = parser.parse(&normal).ok().map(Schedule);
        schedule.filter(|found| found.next(0).is_some()).ok_or_else(|| format!("{text:?} never matches"))
    }

    /// Returns the first matching time after `now`.
    pub fn next(&self, now: Ms) -> Option<Ms> {
        let now = Timestamp::from_second(now.div_euclid(1000)).ok()?.to_zoned_datetime(TimeZone::UTC);
        Some(self.0.find_next_occurrence(&now, false).ok()?.timestamp().as_millisecond())
    }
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
        check("0 0 * * 0-SUN", now, &["2026-01-04T00:00:00Z", "2026-01-11T00:00:00Z"]);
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
    fn either_day_field_may_match_unless_one_starts_with_a_star() {
        check(
            "0 0 13 * FRI",
            "2026-01-01T00:00:00Z",
            &["2026-01-02T00:00:00Z", "2026-01-09T00:00:00Z", "2026-01-13T00:00:00Z"],
        );
        check("0 0 */2 * FRI", "2026-01-01T00:00:00Z", &["2026-01-09T00:00:00Z"]);
    }

    #[test]
    fn an_invalid_schedule_is_rejected_with_a_reason() {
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
            ("0 0 L * *", "1 to 31"),
            ("0 0 15W * *", "1 to 31"),
            ("0 0 * * 5L", "0 to 7"),
            ("0 0 30 2 *", "never"),
        ] {
            let error = Schedule::parse(text).unwrap_err();
            assert!(error.contains(word), "{text}: {error}");
        }
    }
}

//! Go's `time.Time` and `time.Duration`. A value is the text that Go prints for it, and a method parses that again.

use super::functions::{fail, string};
use gotmpl::{Result, Value};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use query::number::general;

/// The names of all methods.
pub const METHODS: &str = "Add AddDate After Before Day Equal Format Hour Hours Local Microseconds Milliseconds Minute Minutes Month \
    Nanoseconds Round Second Seconds String Sub Truncate UTC Unix UnixMicro UnixMilli UnixNano Weekday Year YearDay";

/// The elements of Go's layouts, each with its format for `strftime`. An element precedes its prefixes.
const LAYOUT: &str = "January=%B Jan=%b Monday=%A Mon=%a MST=UTC 2006=%Y _2006=_%Y 002=%j __2=%_j _2=%e 01=%m 02=%d 03=%I 04=%M \
    05=%S 06=%y 15=%H 1=%-m 2=%-d 3=%-I 4=%-M 5=%-S PM=%p pm=%P Z07:00:00=Z Z070000=Z Z07:00=Z Z0700=Z Z07=Z \
    -07:00:00=+00:00:00 -070000=+000000 -07:00=+00:00 -0700=+0000 -07=+00";

/// Formats Unix seconds as Go prints a `time.Time`, with a precision of milliseconds.
pub fn time(seconds: f64) -> Result<Value> {
    let nanos = seconds * 1e9;
    if !(i64::MIN as f64..=i64::MAX as f64).contains(&nanos) {
        return Err(fail(format!("{} cannot be represented as a nanoseconds timestamp", general(seconds))));
    }
    print(Timestamp::from_millisecond(nanos as i64 / 1_000_000).ok())
        .ok_or_else(|| fail("the time is out of range"))
}

fn print(time: Option<Timestamp>) -> Option<Value> {
    Some(string(time?.strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string()))
}

/// Formats nanoseconds as Go prints a `time.Duration`.
pub fn go_duration(nanos: i64) -> String {
    const MINUTE: u64 = 60_000_000_000;
    let (sign, nanos) = (if nanos < 0 { "-" } else { "" }, nanos.unsigned_abs());
    let (minutes, seconds) = (nanos / MINUTE, (nanos % MINUTE) as f64 / 1e9);
    match nanos {
        1..1_000 => format!("{sign}{nanos}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", nanos as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", nanos as f64 / 1e6),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

fn as_time(value: &Value) -> Option<Timestamp> {
    format!("{}Z", value.as_str()?.strip_suffix(" +0000 UTC")?).parse().ok()
}

fn as_nanos(value: &Value) -> Option<i64> {
    match value {
        Value::String(text) => text.parse::<SignedDuration>().ok()?.as_nanos().try_into().ok(),
        Value::Int(nanos) => Some(*nanos),
        number => number.as_float().map(|nanos| nanos as i64),
    }
}

/// Calls a method. The arguments are its name, the receiver and its own. For a map, it reads the field of that name.
pub fn call(args: &[Value]) -> Result<Value> {
    let [Value::String(name), receiver, args @ ..] = args else {
        unreachable!("BUG: a method without a receiver")
    };
    let result = match (receiver, as_time(receiver)) {
        (Value::Map(_), _) if args.is_empty() => Some(receiver.field(name).cloned().unwrap_or(Value::Nil)),
        (_, Some(time)) => of_time(time, name, args),
        (Value::String(_), _) => as_nanos(receiver).and_then(|nanos| of_duration(nanos, name, args)),
        _ => None,
    };
    result.ok_or_else(|| {
        fail(format!(
            "this {} has no method {name} with these arguments; see `toTime` and `toDuration`",
            receiver.type_name()
        ))
    })
}

/// Applies `Round` or `Truncate`.
fn round(nanos: i128, method: &str, unit: &Value) -> Option<i128> {
    let unit = i128::from(as_nanos(unit)?.max(1));
    Some((nanos + if method == "Round" { nanos.signum() * unit / 2 } else { 0 }) / unit * unit)
}

fn of_time(time: Timestamp, method: &str, args: &[Value]) -> Option<Value> {
    /// The time from Go's zero time to 1970.
    const EPOCH_NANOS: i128 = 62_135_596_800 * 1_000_000_000;
    let nanos = time.as_nanosecond();
    let at = |nanos| print(Timestamp::from_nanosecond(nanos).ok());
    let field = |layout| format(time, layout).parse().ok().map(Value::Int);
    match (method, args) {
        ("UTC" | "Local" | "String", []) => at(nanos),
        ("Unix", []) => Some(Value::Int(time.as_second())),
        ("UnixMilli", []) => Some(Value::Int(time.as_millisecond())),
        ("UnixMicro", []) => Some(Value::Int(time.as_microsecond())),
        ("UnixNano", []) => nanos.try_into().ok().map(Value::Int),
        ("Year", []) => field("2006"),
        ("YearDay", []) => field("002"),
        ("Day", []) => field("2"),
        ("Hour", []) => field("15"),
        ("Minute", []) => field("4"),
        ("Second", []) => field("5"),
        ("Month", []) => Some(string(format(time, "January"))),
        ("Weekday", []) => Some(string(format(time, "Monday"))),
        ("Format", [Value::String(layout)]) => Some(string(format(time, layout))),
        ("Add", [duration]) => at(nanos + i128::from(as_nanos(duration)?)),
        ("AddDate", [Value::Int(years), Value::Int(months), Value::Int(days)]) => {
            // Days beyond the end of a month carry over.
            let date = time.to_zoned_datetime(TimeZone::UTC);
            let months = jiff::Span::new().try_months(years.checked_mul(12)?.checked_add(*months)?).ok()?;
            let first = date.first_of_month().ok()?.checked_add(months).ok()?.timestamp();
            at(first.as_nanosecond() + (i128::from(*days) + i128::from(date.day()) - 1) * 86_400_000_000_000)
        }
        ("Round" | "Truncate", [unit]) => at(round(nanos + EPOCH_NANOS, method, unit)? - EPOCH_NANOS),
        ("Sub", [other]) => {
            Some(string(go_duration((nanos - as_time(other)?.as_nanosecond()).try_into().ok()?)))
        }
        ("Before", [other]) => Some(Value::Bool(time < as_time(other)?)),
        ("After", [other]) => Some(Value::Bool(time > as_time(other)?)),
        ("Equal", [other]) => Some(Value::Bool(time == as_time(other)?)),
        _ => None,
    }
}

fn of_duration(nanos: i64, method: &str, args: &[Value]) -> Option<Value> {
    Some(match (method, args) {
        ("String", []) => string(go_duration(nanos)),
        ("Hours", []) => Value::Float(nanos as f64 / 3600e9),
        ("Minutes", []) => Value::Float(nanos as f64 / 60e9),
        ("Seconds", []) => Value::Float(nanos as f64 / 1e9),
        ("Milliseconds", []) => Value::Int(nanos / 1_000_000),
        ("Microseconds", []) => Value::Int(nanos / 1_000),
        ("Nanoseconds", []) => Value::Int(nanos),
        ("Round" | "Truncate", [unit]) => {
            string(go_duration(round(nanos.into(), method, unit)?.try_into().ok()?))
        }
        _ => return None,
    })
}

/// Formats a time in UTC by a layout such as `2006-01-02`.
fn format(time: Timestamp, mut layout: &str) -> String {
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let rest = &layout[first.len_utf8()..];
        let is_word =
            |element: &str| matches!(element, "Jan" | "Mon") && layout[3..].starts_with(char::is_lowercase);
        let mut elements = LAYOUT.split(' ').filter_map(|pair| pair.split_once('='));
        if let Some((element, format)) =
            elements.find(|(element, _)| layout.starts_with(element) && !is_word(element))
        {
            text += &time.strftime(format).to_string();
            layout = &layout[element.len()..];
        } else if let ('.' | ',', Some(digit @ ('0' | '9'))) = (first, rest.chars().next())
            && let after = rest.trim_start_matches(digit)
            && !after.starts_with(|c: char| c.is_ascii_digit())
        {
            let fraction = &format!("{first}{}", time.strftime("%9f"))[..=(rest.len() - after.len()).min(9)];
            text += if digit == '9' { fraction.trim_end_matches(['0', first]) } else { fraction };
            layout = after;
        } else {
            text.push(first);
            layout = rest;
        }
    }
    text
}

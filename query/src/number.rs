//! Number formatting that matches Go's `strconv` and `fmt`, and therefore Prometheus.

use model::histogram::{Ends, FloatHistogram};

/// Formats with the fewest digits that round-trip and no exponent (`%f` with precision -1).
pub fn plain(value: f64) -> String {
    if let Some(name) = special(value) {
        return name.into();
    }
    let mut out = Vec::new();
    put_plain(&mut out, value);
    String::from_utf8_lossy(&out).into_owned()
}

/// Appends a finite number in the format of [`plain`].
pub fn put_plain(out: &mut Vec<u8>, value: f64) {
    let mut buffer = zmij::Buffer::new();
    let text = buffer.format_finite(value);
    if !text.contains('e') {
        out.extend_from_slice(text.strip_suffix(".0").unwrap_or(text).as_bytes());
        return;
    }
    let (digits, exponent) = digits(text);
    if value < 0.0 {
        out.push(b'-');
    }
    let zeros = |count: i32| std::iter::repeat_n(b'0', usize::try_from(count).unwrap_or(0));
    if exponent < 0 {
        out.extend_from_slice(b"0.");
        out.extend(zeros(-exponent - 1));
    }
    out.extend_from_slice(digits.as_bytes());
    // Large numbers that `zmij` writes with an exponent are always integers, so no decimal point is needed.
    out.extend(zeros(exponent + 1 - digits.len() as i32));
}

/// Returns the significant digits of a formatted number, and the decimal exponent of the first digit.
fn digits(text: &str) -> (String, i32) {
    let text = text.trim_start_matches('-');
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let digits = all.trim_start_matches('0');
    let leading = (all.len() - digits.len()) as i32;
    let exponent = exponent.parse::<i32>().unwrap_or(0) + whole.len() as i32 - 1 - leading;
    (digits.trim_end_matches('0').to_owned(), exponent)
}

/// Like [`plain`], but uses an exponent for very large and very small numbers (`%g`).
pub fn general(value: f64) -> String {
    let magnitude = value.abs();
    if !magnitude.is_finite() || magnitude == 0.0 || (1e-4..1e6).contains(&magnitude) {
        return plain(value);
    }
    scientific(value)
}

/// Formats a finite, non-zero number with an exponent and the fewest digits that round-trip (`%e`, precision -1).
pub fn scientific(value: f64) -> String {
    let (digits, exponent) = digits(zmij::Buffer::new().format_finite(value));
    let (first, rest) = digits.split_at(1);
    let (minus, dot) = (if value < 0.0 { "-" } else { "" }, if rest.is_empty() { "" } else { "." });
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{minus}{first}{dot}{rest}e{sign}{:02}", exponent.abs())
}

/// Formats a histogram, as in `{count:4, sum:5, [-0.001,0.001]:1, (1,2]:3}`.
pub fn histogram(histogram: &FloatHistogram) -> String {
    let mut text = format!("{{count:{}, sum:{}", general(histogram.count), general(histogram.sum));
    for bucket in histogram.nominal_buckets() {
        let (open, close) = match bucket.ends {
            Ends::Upper => ('(', ']'),
            Ends::Lower => ('[', ')'),
            Ends::Both => ('[', ']'),
        };
        let [lower, upper, count] = [bucket.lower, bucket.upper, bucket.count].map(general);
        text += &format!(", {open}{lower},{upper}{close}:{count}");
    }
    text + "}"
}

/// Formats with two significant digits (`%.2g`).
pub fn two_digits(value: f64) -> String {
    let rounded: f64 = format!("{value:.1e}").parse().unwrap_or(value);
    if rounded != 0.0 && rounded.is_finite() && !(1e-4..1e2).contains(&rounded.abs()) {
        return scientific(rounded);
    }
    general(rounded)
}

fn special(value: f64) -> Option<&'static str> {
    match value {
        v if v.is_nan() => Some("NaN"),
        f64::INFINITY => Some("+Inf"),
        f64::NEG_INFINITY => Some("-Inf"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_halfway_between_two_texts_end_in_an_even_digit() {
        assert_eq!(plain(1461720624535072.0 + 0.25), "1461720624535072.2");
        assert_eq!(plain(-8388608.0 - 0.0009765625), "-8388608.000976562");
        assert_eq!(general(8388608.0 + 0.0009765625), "8.388608000976562e+06");
        assert_eq!(plain(0.3), "0.3");
        assert_eq!(plain(1e21), "1000000000000000000000");
        assert_eq!(plain(1152921504606846976.0), "1152921504606847000");
    }

    #[test]
    fn large_and_small_numbers_have_an_exponent_in_the_general_format() {
        let cases = [
            (2.0, "2"),
            (0.5, "0.5"),
            (1234567.0, "1.234567e+06"),
            (-1e19, "-1e+19"),
            (1e-5, "1e-05"),
            (f64::INFINITY, "+Inf"),
            (f64::NAN, "NaN"),
        ];
        for (value, text) in cases {
            assert_eq!(general(value), text);
        }
        assert_eq!(two_digits(0.123), "0.12");
        assert_eq!(two_digits(123.0), "1.2e+02");
    }

    proptest! {
        #[test]
        fn numbers_read_back(bits in any::<u64>()) {
            let value = f64::from_bits(bits);
            for text in [plain(value), general(value)] {
                let again: f64 = text.parse().unwrap();
                prop_assert!(again == value || again.is_nan() && value.is_nan(), "{}", text);
            }
        }
    }
}

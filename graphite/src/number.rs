//! Numbers as Python prints and rounds them, because they become part of names and tags.

use std::fmt;

/// A number in an expression. Its `Display` is Python's `str`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Number {
    pub value: f64,
    /// Whether it is printed without a fraction.
    pub is_integer: bool,
}

impl Number {
    pub const fn integer(value: i32) -> Number {
        Number { value: value as f64, is_integer: true }
    }

    pub fn float(value: f64) -> Number {
        Number { value, is_integer: false }
    }

    /// Parses a decimal number with an optional exponent, or `inf`.
    pub fn parse(text: &str) -> Option<Number> {
        let digits = text.strip_prefix('-').unwrap_or(text);
        let is_decimal = digits.starts_with(|c: char| c.is_ascii_digit());
        let value = text.parse().ok().filter(|_| is_decimal || text.eq_ignore_ascii_case("inf"))?;
        Some(Number { value, is_integer: digits.bytes().all(|byte| byte.is_ascii_digit()) })
    }

    /// Returns the number in the format `%g`: six significant digits, without trailing zeros.
    pub fn short(self) -> String {
        let scientific = format!("{:.5e}", self.value);
        match split_exponent(&scientific) {
            None => scientific,
            Some((_, exponent @ -4..6)) => {
                trim_zeros(&format!("{:.*}", (5 - exponent) as usize, self.value)).to_owned()
            }
            Some((mantissa, exponent)) => format!("{}e{exponent:+03}", trim_zeros(mantissa)),
        }
    }
}

fn split_exponent(scientific: &str) -> Option<(&str, i32)> {
    let (mantissa, exponent) = scientific.split_once('e')?;
    Some((mantissa, exponent.parse().ok()?))
}

fn trim_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value;
        match split_exponent(&format!("{value:e}")) {
            _ if self.is_integer => write!(f, "{value}"),
            Some((mantissa, exponent @ (..-4 | 16..))) => write!(f, "{mantissa}e{exponent:+03}"),
            _ if value.fract() == 0.0 => write!(f, "{value:.1}"),
            _ => write!(f, "{value}"),
        }
    }
}

/// Rounds to six decimal places. An exact tie goes to the even digit.
pub(crate) fn round_to_millionths(value: f64) -> f64 {
    let scaled = value * 1e6;
    if scaled.abs() >= (1u64 << 52) as f64 {
        return value;
    }

    // The product may have been rounded to a tie.
    let error = if scaled.fract().abs() == 0.5 { value.mul_add(1e6, -scaled) } else { 0.0 };
    let rounded = if error == 0.0 { scaled.round_ties_even() } else { scaled + 0.5f64.copysign(error) };
    rounded / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_print_as_in_python() {
        for (text, whole, short) in [
            ("2", "2", "2"),
            ("2.0", "2.0", "2"),
            ("-0.125", "-0.125", "-0.125"),
            ("1048576", "1048576", "1.04858e+06"),
            ("0.0001", "0.0001", "0.0001"),
            ("1e-5", "1e-05", "1e-05"),
            ("1.5e16", "1.5e+16", "1.5e+16"),
            ("999999.5", "999999.5", "1e+06"),
            ("INF", "inf", "inf"),
        ] {
            let number = Number::parse(text).unwrap();
            assert_eq!([number.to_string(), number.short()], [whole, short]);
        }
        assert_eq!(["nan", "1.2.3", "", "-", "e5"].map(Number::parse), [None; 5]);
    }

    proptest! {
        #[test]
        fn rounding_equals_that_of_the_decimal_text(halves in -10_000_000i64..10_000_000) {
            let value = halves as f64 / 2e6;
            prop_assert_eq!(round_to_millionths(value), format!("{value:.6}").parse::<f64>().unwrap());
        }
    }
}

//! Normalizes `le` and `quantile` label values as Prometheus 3 does, so that `1` and `1.0` are the same series.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

/// Returns the normalized form of `text`, or `None` if it is already normalized or is not a number.
pub(super) fn normalize(text: &[u8]) -> Option<String> {
    // Almost all values are already normalized, and checking that is several times cheaper than formatting a float.
    if text == b"+Inf" || is_plain(text) {
        return None;
    }
    let bound = std::str::from_utf8(text).ok()?.parse().ok()?;
    Some(format_bound(bound)).filter(|spelled| spelled.as_bytes() != text)
}

/// Returns whether `text` is a moderate decimal without redundant digits, which [`format_bound`] leaves unchanged.
fn is_plain(text: &[u8]) -> bool {
    let Some(dot) = text.iter().position(|b| *b == b'.') else { return false };
    let (whole, part) = (text.get(..dot).unwrap_or_default(), text.get(dot + 1..).unwrap_or_default());
    let is_whole = match whole {
        b"0" => !part.starts_with(b"0000"),
        [b'1'..=b'9', ..] => whole.len() <= 6,
        _ => false,
    };
    // A decimal with at most 15 digits round-trips through a float.
    let is_part = part == b"0" || (part.len() <= 9 && part.last().is_some_and(|b| *b != b'0'));
    is_whole && is_part && whole.iter().chain(part).all(u8::is_ascii_digit)
}

/// Formats a float as Prometheus does in OpenMetrics: Go's shortest `%g`, plus `.0` if it would look like an integer.
pub(super) fn format_bound(value: f64) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    if value == 0.0 {
        return "0.0".into();
    }
    if (1e-4..1e6).contains(&value.abs()) {
        // `Debug` also uses the shortest form, and includes the `.0`.
        return format!("{value:?}");
    }
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, digits) = exponent.strip_prefix('-').map_or(("+", exponent), |digits| ("-", digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn what_passes_for_right_is_what_would_be_printed(text in "-?[0-9]{0,7}\\.?[0-9]{0,10}|0\\.0{0,6}[0-9]{0,3}") {
            if is_plain(text.as_bytes()) {
                prop_assert_eq!(format_bound(text.parse().unwrap_or(f64::NAN)), text);
            }
        }

        #[test]
        fn what_is_printed_is_right(bits in any::<u64>()) {
            prop_assert_eq!(normalize(format_bound(f64::from_bits(bits)).as_bytes()), None);
        }
    }
}

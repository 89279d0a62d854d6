//! Parses Kubernetes quantities, such as `250m`, `8Gi` and `1e3`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Unit suffixes and their values in thousandths.
const UNITS: [(&str, u128); 13] = [
    ("m", 1),
    ("k", 1_000_000),
    ("M", 1_000_000_000),
    ("G", 1_000_000_000_000),
    ("T", 1_000_000_000_000_000),
    ("P", 1_000_000_000_000_000_000),
    ("E", 1_000_000_000_000_000_000_000),
    ("Ki", 1000 << 10),
    ("Mi", 1000 << 20),
    ("Gi", 1000 << 30),
    ("Ti", 1000 << 40),
    ("Pi", 1000 << 50),
    ("Ei", 1000 << 60),
];

/// Returns the quantity in thousandths, rounded up, or `None` if it is invalid.
pub fn thousandths(quantity: &Quantity) -> Option<u128> {
    let text = quantity.0.as_str();
    let unit = UNITS.iter().find_map(|(unit, size)| Some((text.strip_suffix(unit)?, *size)));
    let (number, size) = unit.unwrap_or((text, 1000));
    // Decimals are computed exactly. As a float, `1.1G` would exceed the `1100M` that the API server stores for it.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if let (Ok(digits), Ok(places)) =
        (format!("{whole}{fraction}").parse::<u128>(), fraction.len().try_into())
    {
        return Some(digits.checked_mul(size)?.div_ceil(10u128.checked_pow(places)?));
    }
    let (number, size) = match number.strip_suffix('u').or(number.strip_suffix('n')) {
        Some(small) if size == 1000 => (small, if number.ends_with('u') { 1e-3 } else { 1e-6 }),
        _ => (number, size as f64),
    };
    // Rust's float parser would also accept "inf", "NaN" and negative numbers.
    if !number.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }
    let number: f64 = number.parse().ok()?;
    Some((number * size).ceil() as u128)
}

/// Returns the quantity in bytes, rounded up, or `None` if it is invalid or overflows.
pub fn bytes(quantity: &Quantity) -> Option<u64> {
    thousandths(quantity)?.div_ceil(1000).try_into().ok()
}

/// Formats a size as a quantity, in the largest unit that divides it.
pub fn format_bytes(bytes: u64) -> String {
    let thousandths = u128::from(bytes) * 1000;
    let units = UNITS.iter().filter(|(_, size)| bytes > 0 && *size > 1 && thousandths.is_multiple_of(*size));
    match units.max_by_key(|(_, size)| *size) {
        Some((unit, size)) => format!("{}{unit}", thousandths / size),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_kubernetes_does() {
        for (text, expected) in [
            ("2", Some(2_000)),
            ("250m", Some(250)),
            ("0.5", Some(500)),
            (".5", Some(500)),
            ("1.5Gi", Some(1_610_612_736_000)),
            ("1Gi", Some(1_073_741_824_000)),
            ("1G", Some(1_000_000_000_000)),
            ("1.1G", Some(1_100_000_000_000)),
            ("1e3", Some(1_000_000)),
            ("12E", Some(12_000_000_000_000_000_000_000)),
            ("1500u", Some(2)),
            ("1n", Some(1)),
            ("0", Some(0)),
            ("", None),
            ("much", None),
            ("inf", None),
            ("NaN", None),
            ("-1", None),
            ("1Xi", None),
            ("1 Gi", None),
        ] {
            assert_eq!(thousandths(&Quantity(text.into())), expected, "{text}");
        }
        assert_eq!(bytes(&Quantity("100m".into())), Some(1));
        assert_eq!(bytes(&Quantity("16Ei".into())), None);
        assert_eq!(bytes(&Quantity("8Gi".into())), Some(8 << 30));
        assert_eq!([0, 1001, 1_100_000_000, 3000 << 30].map(format_bytes), ["0", "1001", "1100M", "3000Gi"]);
    }
}

//! Formatting of tables, sizes and durations.

use crate::api::Span;
use crate::plan::Ms;
use comfy_table::{Table, presets};

/// Formats a table in kubectl's style. Returns an empty string if there are no rows.
pub fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    if table.is_empty() { String::new() } else { table.trim_fmt() + "\n" }
}

/// Returns the text, or `-` if it is missing or empty.
pub fn cell(text: Option<&str>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or("-").to_owned()
}

/// Formats a size in binary units, such as `1.5 KiB` for 1536.
pub fn bytes(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    match ((bytes.max(1).ilog2() / 10) as usize).min(units.len()) {
        0 => format!("{bytes} B"),
        unit => format!("{:.1} {}", bytes as f64 / (1u64 << (10 * unit)) as f64, units[unit - 1]),
    }
}

/// Formats the time since `then`, using at most two units.
pub fn age(now: Ms, then: Ms) -> String {
    let seconds = u64::try_from((now - then) / 1000).unwrap_or(0);
    let unit = match seconds {
        0..3600 => 1,
        3600..86_400 => 60,
        _ => 3600,
    };
    Span::seconds(seconds / unit * unit).to_string()
}

//! Formats tables, sizes and durations for terminal output.

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};
use common::terminal::escaped;
use std::io::{self, Write};

/// Columns that are always left-aligned, because a name such as the node id `15871855` can look like a number.
const NAMES: [&str; 6] = ["NODE", "NODES", "FROM", "TO", "ZONE", "BY"];

/// Maximum width of a column, in characters. A longer cell sticks out instead of padding every other row.
const WIDTH_MAX: usize = 1000;

/// Width of the progress bar, in characters.
pub const BAR_WIDTH: usize = 30;

pub fn bar(percent: f64) -> String {
    let full = (percent.clamp(0.0, 100.0) / 100.0 * BAR_WIDTH as f64) as usize;
    format!("[{}{}]", "#".repeat(full), "-".repeat(BAR_WIDTH - full))
}

/// Stands in for a cell longer than [`WIDTH_MAX`] during layout. Escaped text cannot contain it.
const PLACEHOLDER: &str = "\0";

pub fn print(header: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    io::stdout().lock().write_all(render(header, rows).as_bytes())
}

/// Formats a table with aligned columns. Numeric columns are right-aligned, and control characters are escaped.
pub fn render(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut overlong = Vec::new();
    let mut cell = |text: &str| match escaped(text).into_owned() {
        text if text.chars().count() <= WIDTH_MAX => text,
        text => {
            overlong.push(text);
            PLACEHOLDER.to_owned()
        }
    };
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(header.iter().map(|text| cell(text)).collect::<Vec<_>>());
    table.add_rows(rows.iter().map(|row| row.iter().map(|text| cell(text)).collect::<Vec<_>>()));
    for (c, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        if !NAMES.contains(&header[c]) && rows.iter().all(|row| row[c].parse::<f64>().is_ok()) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let text = table.trim_fmt() + "\n";
    text.split(PLACEHOLDER)
        .enumerate()
        .flat_map(|(i, part)| [part, overlong.get(i).map_or("", String::as_str)])
        .collect()
}

/// Formats a size, such as `1536` as `1.5 KiB`.
pub fn bytes(n: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    let mut value = n as f64;
    let mut unit = "B";
    for next in units {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = next;
    }
    if unit == "B" { format!("{n} B") } else { format!("{value:.1} {unit}") }
}

/// Formats a count with the singular or plural of its noun.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Formats a duration, such as `90` as `1m30s`.
pub fn seconds(n: u64) -> String {
    common::time::print_duration_ms(i64::try_from(n.saturating_mul(1000)).unwrap_or(i64::MAX))
}

/// Formats Unix milliseconds as RFC 3339, rounded down to a second.
pub fn time(ms: u64) -> String {
    common::time::print_rfc3339(i64::try_from(ms - ms % 1000).unwrap_or(i64::MAX)).replace(".000Z", "Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_numbers_stand_to_the_right() {
        let rows = vec![vec!["up".into(), "1".into()], vec!["a_longer_name".into(), "12.5".into()]];
        assert_eq!(
            render(&["SERIES", "VALUE"], &rows),
            "SERIES         VALUE\nup                 1\na_longer_name   12.5\n"
        );
        assert_eq!(render(&["SERIES"], &[]), "SERIES\n");
    }

    #[test]
    fn a_name_that_looks_like_a_number_stands_to_the_left() {
        for header in ["NODE", "NODES", "FROM", "TO", "ZONE", "BY"] {
            for name in ["15871855", "1587e185"] {
                let text = render(&[header, "SHARDS"], &[vec![name.into(), "48".into()]]);
                assert_eq!(text, format!("{header:<8}  SHARDS\n{name}      48\n"));
            }
        }
    }

    #[test]
    fn a_huge_cell_does_not_widen_the_other_rows() {
        let huge = "x".repeat(100_000);
        let text =
            render(&["SERIES", "VALUE"], &[vec![huge.clone(), "1".into()], vec!["a\0".into(), "2".into()]]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((lines[0], lines[2]), ("SERIES   VALUE", "a\\u0000      2"));
        assert_eq!(lines[1].split_whitespace().collect::<Vec<_>>(), [&huge, "1"]);
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(bytes(12), "12 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(5 << 40), "5.0 TiB");
    }
}

//! Formats tables, sizes and durations for terminal output.

use crate::terminal::escaped;
use std::io::{self, Write};

/// Columns that are always left-aligned, because a name such as the node id `15871855` can look like a number.
const NAMES: [&str; 6] = ["NODE", "NODES", "FROM", "TO", "ZONE", "BY"];

/// Maximum width of a column, in characters. A longer cell sticks out instead of padding every other row.
const WIDTH_MAX: usize = 1000;

/// Prints a table to standard output.
pub fn print(header: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    io::stdout().lock().write_all(render(header, rows).as_bytes())
}

/// Formats a table with aligned columns. Numeric columns are right-aligned, and control characters are escaped.
pub fn render(header: &[&str], rows: &[Vec<String>]) -> String {
    let columns = header.len();
    let numeric = |c: usize| !NAMES.contains(&header[c]) && rows.iter().all(|r| r[c].parse::<f64>().is_ok());
    let right: Vec<bool> = (0..columns).map(|c| !rows.is_empty() && numeric(c)).collect();
    let width = |c: usize| {
        let cells = rows.iter().map(|r| r[c].as_str()).chain([header[c]]);
        cells.map(|cell| escaped(cell).chars().count()).filter(|&width| width <= WIDTH_MAX).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    let header: Vec<String> = header.iter().map(ToString::to_string).collect();
    for row in std::iter::once(&header).chain(rows) {
        let mut line = String::new();
        for (c, cell) in row.iter().enumerate() {
            let (cell, width) = (escaped(cell), widths[c]);
            line.push_str(&if right[c] { format!("{cell:>width$}") } else { format!("{cell:<width$}") });
            line.push_str("  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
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

/// Formats a duration, such as `90` as `1m30s`.
pub fn seconds(n: u64) -> String {
    crate::time::print_duration_ms(i64::try_from(n.saturating_mul(1000)).unwrap_or(i64::MAX))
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
    fn sizes_have_units() {
        assert_eq!(bytes(12), "12 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(5 << 40), "5.0 TiB");
    }
}

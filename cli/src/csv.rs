//! Writes CSV that is safe to open in a spreadsheet and to print on a terminal.

use common::terminal::escaped;
use std::io::{self, Write};

pub fn print(header: &[&str], rows: &[Vec<String>]) -> anyhow::Result<()> {
    Ok(io::stdout().lock().write_all(render(header, rows).as_bytes())?)
}

fn render(header: &[&str], rows: &[Vec<String>]) -> String {
    let line =
        |cells: &mut dyn Iterator<Item = &str>| Vec::from_iter(cells.map(cell).map(quoted)).join(",") + "\n";
    line(&mut header.iter().copied())
        + &String::from_iter(rows.iter().map(|row| line(&mut row.iter().map(|text| &**text))))
}

/// Quotes semicolons too, because some spreadsheets split there, and the rest could be a formula.
fn quoted(cell: String) -> String {
    if cell.contains([',', ';', '"']) { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}

/// Escapes control characters, and prefixes an apostrophe to text that a spreadsheet would evaluate as a formula.
fn cell(text: &str) -> String {
    let text = escaped(text);
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']) && text.parse::<f64>().is_err();
    if is_formula { format!("'{text}") } else { text.into_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_formula_stays_text_and_a_number_stays_a_number() {
        for formula in ["=1+1", "=1", "+A1", "-2+3", "@SUM(A1)", " =1", "-"] {
            assert_eq!(cell(formula), format!("'{formula}"));
        }
        for plain in ["-1.5", "+3", "-1e-07", "+Inf", "-Inf", "NaN", "a=b", ""] {
            assert_eq!(cell(plain), plain);
        }
        assert_eq!(cell("\t=1"), "\\t=1");
    }

    #[test]
    fn separators_are_quoted_and_the_header_is_guarded_too() {
        let rows = [vec!["a,b".to_owned(), "say \"hi\"\n".to_owned()]];
        let text = render(&["=name", "value"], &rows);
        assert_eq!(render(&["a;=1+1"], &[]), "\"a;=1+1\"\n");
        assert_eq!(text, "'=name,value\n\"a,b\",\"say \"\"hi\"\"\\n\"\n");
    }
}

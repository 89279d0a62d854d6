//! Writes CSV that is safe to open in a spreadsheet and to print on a terminal.

use common::terminal::escaped;
use std::io::{self, Write};

pub fn print(header: &[&str], rows: &[Vec<String>]) -> anyhow::Result<()> {
    Ok(io::stdout().lock().write_all(&render(header, rows)?)?)
}

fn render(header: &[&str], rows: &[Vec<String>]) -> anyhow::Result<Vec<u8>> {
    let mut writer = ::csv::Writer::from_writer(Vec::new());
    writer.write_record(header.iter().map(|text| cell(text)))?;
    for row in rows {
        writer.write_record(row.iter().map(|text| cell(text)))?;
    }
    Ok(writer.into_inner()?)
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
        let text = String::from_utf8(render(&["=name", "value"], &rows).unwrap()).unwrap();
        assert_eq!(text, "'=name,value\n\"a,b\",\"say \"\"hi\"\"\\n\"\n");
    }
}

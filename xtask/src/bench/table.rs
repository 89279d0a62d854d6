//! The result table: one row per quantity and one column per system.

use super::server::System;
use std::fmt;

pub struct Table {
    systems: Vec<System>,
    /// Measurements by quantity, in insertion order.
    rows: Vec<(String, Vec<(System, f64)>)>,
}

impl Table {
    pub fn new(systems: &[System]) -> Table {
        Table { systems: systems.to_vec(), rows: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the median of the rounds, if the quantity was measured for `system`.
    pub fn median(&self, quantity: &str, system: System) -> Option<f64> {
        let (_, figures) = self.rows.iter().find(|(known, _)| known == quantity)?;
        median(figures.iter().filter(|(of, _)| *of == system).map(|(_, figure)| *figure).collect())
    }

    /// Adds the measurement of one round, and prints it as progress.
    pub fn add(&mut self, quantity: &str, system: System, figure: f64) {
        println!("{system:?}: {quantity}: {}", number(figure));
        match self.rows.iter_mut().find(|(known, _)| known == quantity) {
            Some((_, figures)) => figures.push((system, figure)),
            None => self.rows.push((quantity.to_owned(), vec![(system, figure)])),
        }
    }
}

/// Formats the table as Markdown, with the median of the rounds in each cell.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: String = self.systems.iter().map(|system| format!(" {system:?} |")).collect();
        write!(f, "| |{names}\n|---|{}", "--:|".repeat(self.systems.len()))?;
        for (quantity, _) in &self.rows {
            write!(f, "\n| {quantity} |")?;
            for system in &self.systems {
                write!(f, " {} |", self.median(quantity, *system).map(number).unwrap_or_default())?;
            }
        }
        Ok(())
    }
}

pub fn median(mut figures: Vec<f64>) -> Option<f64> {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied()
}

/// Formats small numbers with decimals and large numbers with thousands separators.
pub fn number(value: f64) -> String {
    if value < 100.0 {
        return format!("{value:.0$}", if value < 10.0 { 2 } else { 1 });
    }
    let digits = format!("{value:.0}");
    let groups: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|group| str::from_utf8(group).ok()).collect();
    groups.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_numbers_have_decimals_and_large_ones_are_grouped() {
        let texts = [0.4, 69.44, 999.0, 1000.0, 12_345_678.0].map(number);
        assert_eq!(texts, ["0.40", "69.4", "999", "1,000", "12,345,678"]);
    }

    #[test]
    fn a_cell_shows_the_median_of_its_system() {
        let mut table = Table::new(&[System::Sarsen, System::Victoria]);
        [300.0, 100.0, 200.0].into_iter().for_each(|figure| table.add("both", System::Sarsen, figure));
        table.add("one", System::Victoria, 1.0);
        table.add("both", System::Victoria, 2.0);
        let expected = "| | Sarsen | Victoria |\n|---|--:|--:|\n| both | 200 | 2.00 |\n| one |  | 1.00 |";
        assert_eq!(table.to_string(), expected);
    }
}

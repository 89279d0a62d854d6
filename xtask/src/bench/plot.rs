//! The plot of the README: one bar for each headline quantity, with the factor between Sarsen and VictoriaMetrics.

use super::server::System;
use super::table::{Table, number};
use anyhow::{Context, Result};
use std::fmt::Write;

#[derive(Clone, Copy)]
enum Better {
    Higher,
    Lower,
}

/// The quantity in the table, its label and its unit. The list is fixed, so a run cannot leave out a loss.
const ROWS: [(&str, &str, &str, Better); 10] = [
    ("steady, samples/CPU-s", "Ingest, 100,000 series", "samples per CPU-second", Better::Higher),
    (
        "requests of 100 samples, samples/CPU-s",
        "Ingest in small requests",
        "samples per CPU-second",
        Better::Higher,
    ),
    ("memory with 1000000 series, MiB", "Memory, a million new series", "MiB", Better::Lower),
    ("two hours: memory, MiB", "Memory, two hours of 300,000 series", "MiB", Better::Lower),
    ("bytes a sample", "Disk space", "bytes per sample", Better::Lower),
    ("one series, ms", "Query of one series", "ms", Better::Lower),
    ("sum of rates, ms", "Sum of rates", "ms", Better::Lower),
    ("quantile, 1h, ms", "Quantile over an hour", "ms", Better::Lower),
    ("two hours: bytes written per sample", "Disk writes", "bytes per sample", Better::Lower),
    ("two hours: from kill -9 to the first answer, s", "Restart after kill -9", "s", Better::Lower),
];

/// Dimensions in pixels.
const WIDTH: f64 = 760.0;
const HEADER_HEIGHT: f64 = 64.0;
const ROW_HEIGHT: f64 = 40.0;
const FOOTER_HEIGHT: f64 = 36.0;
/// Position of the factor 1, and the length of the longest bar.
const AXIS_X: f64 = 535.0;
const BAR_LEN_MAX: f64 = 165.0;

const WIN_COLOR: &str = "#1d5fb8";
const LOSS_COLOR: &str = "#b4530a";
const FAINT_COLOR: &str = "#52606d";

struct Bar {
    label: &'static str,
    figures: String,
    /// Base-2 logarithm of the factor by which Sarsen is better. It is negative where Sarsen is worse.
    advantage: f64,
}

fn bars(table: &Table) -> Result<Vec<Bar>> {
    let bar = |(quantity, label, unit, better): (&str, &'static str, &str, Better)| {
        let figure = |system| {
            table.median(quantity, system).with_context(|| {
                format!("the plot lacks `{quantity}`; pass --parts ingest,restart,head,blocks --systems sarsen,victoria")
            })
        };
        let own = figure(System::Sarsen)?;
        let peer = figure(System::Victoria)?;

        let factor = match better {
            Better::Higher => own / peer,
            Better::Lower => peer / own,
        };
        let figures = format!("{} against {} {unit}", number(own), number(peer));
        Ok(Bar { label, figures, advantage: factor.log2() })
    };
    ROWS.into_iter().map(bar).collect()
}

/// Returns the plot as SVG.
pub fn draw(table: &Table) -> Result<String> {
    let bars = bars(table)?;
    let longest = bars.iter().map(|bar| bar.advantage.abs()).fold(1.0, f64::max);
    let bottom = HEADER_HEIGHT + ROW_HEIGHT * bars.len() as f64;
    let height = bottom + FOOTER_HEIGHT;

    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}" font-family="system-ui, sans-serif" font-size="14" fill="#1f2933">
  <title>Sarsen beside VictoriaMetrics, one node each</title>
  <rect width="{WIDTH}" height="{height}" rx="8" fill="#fff"/>
  <text x="20" y="32" font-weight="600">Sarsen beside VictoriaMetrics, one node each</text>
  <text x="{AXIS_X}" dx="-10" y="54" text-anchor="end" fill="{LOSS_COLOR}">Sarsen is worse</text>
  <text x="{AXIS_X}" dx="10" y="54" fill="{WIN_COLOR}">Sarsen is better</text>
"##
    );
    for (row, bar) in bars.iter().enumerate() {
        draw_bar(&mut svg, bar, HEADER_HEIGHT + ROW_HEIGHT * row as f64, BAR_LEN_MAX / longest)?;
    }
    writeln!(
        svg,
        r#"  <path d="M{AXIS_X} 40V{bottom}" stroke="{FAINT_COLOR}"/>
  <text x="20" y="{bottom}" dy="22" font-size="12" fill="{FAINT_COLOR}">Medians of one run with generated data. The scale of the bars is logarithmic.</text>
</svg>"#
    )?;
    Ok(svg)
}

/// Draws one row. `scale` is the length of a bar for the factor 2.
fn draw_bar(
    svg: &mut String,
    Bar { label, figures, advantage }: &Bar,
    top: f64,
    scale: f64,
) -> std::fmt::Result {
    let end = AXIS_X + advantage * scale;
    let factor = advantage.abs().exp2();
    let (color, anchor, gap) =
        if *advantage < 0.0 { (LOSS_COLOR, "end", -6) } else { (WIN_COLOR, "start", 6) };
    writeln!(
        svg,
        r#"  <g transform="translate(0 {top})">
    <text x="20" y="16">{label}</text>
    <text x="20" y="32" font-size="12" fill="{FAINT_COLOR}">{figures}</text>
    <path d="M{AXIS_X} 20H{end:.1}" stroke="{color}" stroke-width="20"/>
    <text x="{end:.1}" dx="{gap}" y="25" text-anchor="{anchor}" fill="{color}">{factor:.1}×</text>
  </g>"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(own: f64, peer: f64) -> Table {
        let mut table = Table::new(&[System::Sarsen, System::Victoria]);
        for (quantity, ..) in ROWS {
            table.add(quantity, System::Sarsen, own);
            table.add(quantity, System::Victoria, peer);
        }
        table
    }

    #[test]
    fn higher_rate_is_a_win_and_higher_cost_is_a_loss() {
        let table = table(8.0, 2.0);
        let bars = bars(&table).unwrap();
        assert_eq!([bars[0].advantage, bars[9].advantage], [2.0, -2.0]);
        assert_eq!(bars[9].figures, "8.00 against 2.00 s");

        let svg = draw(&table).unwrap();
        assert!(svg.contains(&format!(r#"20H700.0" stroke="{WIN_COLOR}""#)), "{svg}");
        assert!(svg.contains(&format!(r#"20H370.0" stroke="{LOSS_COLOR}""#)), "{svg}");
    }

    #[test]
    fn missing_quantity_names_the_parts_to_run() {
        let error = draw(&Table::new(&[System::Sarsen])).unwrap_err();
        assert!(error.to_string().contains("--parts ingest,restart,head,blocks"), "{error}");
    }
}

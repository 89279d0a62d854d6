//! Converts OpenMetrics to the classic text format (version 0.0.4), which every scraper can read.

use std::fmt::Write;

/// Converts OpenMetrics text. Samples are unchanged, counter and info families take the suffix of their samples, and
/// `UNIT` and `EOF` lines are dropped.
pub fn plain(open_metrics: &str) -> String {
    let mut out = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("HELP"), Some(name), text) => help = Some((name, text.unwrap_or_default())),
            (Some("#"), Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    _ => ("", kind),
                };
                if let Some((_, text)) = help.take().filter(|(of, _)| *of == name) {
                    let text = text.replace("\\\"", "\"");
                    writeln!(out, "# HELP {name}{suffix} {text}").expect("BUG: writing to memory failed");
                }
                writeln!(out, "# TYPE {name}{suffix} {kind}").expect("BUG: writing to memory failed");
            }
            (Some("#"), ..) => {}
            _ => {
                out.push_str(line);
                out.push('\n');
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn families_are_named_like_their_samples() {
        let text = "# HELP a Some \\\"words\\\".\n# TYPE a counter\na_total{b=\"c d\"} 1\n# HELP s Time.\n# TYPE s gauge\n# UNIT s seconds\ns 2.5\n# TYPE v info\nv_info{x=\"1\"} 1\n# EOF\n";
        let plain = "# HELP a_total Some \"words\".\n# TYPE a_total counter\na_total{b=\"c d\"} 1\n# HELP s Time.\n# TYPE s gauge\ns 2.5\n# TYPE v_info gauge\nv_info{x=\"1\"} 1\n";
        assert_eq!(super::plain(text), plain);
    }
}

//! `sarsen ns usage`.

use crate::args::{InNamespace, Remote};
use crate::http;
use crate::output::{Output, print_json, read};
use crate::table::{self, bytes};
use common::terminal::shell_word;

fn seconds(seconds: f64) -> String {
    format!("{seconds:.1}s")
}

/// Prints the costs of each namespace.
pub fn namespaces(remote: &Remote) -> anyhow::Result<()> {
    let data = http::get(&remote.url, "/api/v1/status/namespaces", &[])?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let all: Vec<api::NamespaceUsage> = read(&data)?;
    let mut header =
        vec!["NAMESPACE", "SERIES", "SIZE", "SAMPLES", "REJECTED", "THROTTLED", "QUERIES", "QUERY TIME"];
    if all.iter().any(|one| one.cold_bytes + one.cold_requests > 0) {
        header.extend(["COLD SIZE", "COLD REQUESTS", "COLD READ"]);
    }

    let row = |one: api::NamespaceUsage| {
        let limit = one.series_max.map_or_else(String::new, |max| format!(" of {max}"));
        let counts = [one.samples, one.rejected_samples, one.refused_requests, one.queries];
        let start = [one.name, format!("{}{limit}", one.active_series), bytes(one.bytes)];
        let cold = [bytes(one.cold_bytes), one.cold_requests.to_string(), bytes(one.cold_read_bytes)];
        let cells = start
            .into_iter()
            .chain(counts.map(|count| count.to_string()))
            .chain([seconds(one.query_seconds)]);
        cells.chain(cold).take(header.len()).collect()
    };
    Ok(table::print(&header, &Vec::from_iter(all.into_iter().map(row)))?)
}

/// Returns the command that previews a suggested rollup.
fn preview_command(
    namespace: &str,
    api::RollupSuggestion { metric, without, .. }: &api::RollupSuggestion,
) -> String {
    let pattern = regex_syntax::escape(metric);
    let rules = serde_json::json!([{"metrics": pattern, "without": without, "keep_raw": "2d"}]).to_string();
    format!("sarsen ns apply {} --dry-run rollups={}", shell_word(namespace), shell_word(&rules))
}

/// Prints the costs of the largest metrics and labels of a namespace, and its unread metrics.
pub fn metrics(remote: &Remote, name: String, limit: usize) -> anyhow::Result<()> {
    let path = InNamespace { namespace: Some(name.clone()) }.path("/api/v1/status/usage");
    let data = http::get(&remote.url, &path, &[("limit", limit.to_string())])?;
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let api::Usage { metrics, labels, unread, rollups } = read(&data)?;
    let metric = |one: api::MetricUsage| {
        vec![one.name, one.series.to_string(), bytes(one.bytes), seconds(one.query_seconds)]
    };
    table::print(
        &["METRIC", "SERIES", "SIZE", "QUERY TIME"],
        &Vec::from_iter(metrics.into_iter().map(metric)),
    )?;
    let label = |one: api::LabelUsage| {
        vec![
            one.name,
            one.series.to_string(),
            one.values.to_string(),
            bytes(one.bytes),
            seconds(one.query_seconds),
        ]
    };
    println!();
    let header = ["LABEL", "SERIES", "VALUES", "SIZE", "QUERY TIME"];
    table::print(&header, &Vec::from_iter(labels.into_iter().map(label)))?;
    if !rollups.is_empty() {
        println!("\nrollups could shrink the old samples of these metrics; preview one with");
        println!("{}", preview_command(&name, &rollups[0]));
        let row = |one: api::RollupSuggestion| {
            vec![one.metric, one.without.join(", "), one.series.to_string(), one.groups.to_string()]
        };
        table::print(
            &["METRIC", "WITHOUT", "SERIES", "GROUPS"],
            &Vec::from_iter(rollups.into_iter().map(row)),
        )?;
    }
    let Some(unread) = unread else { return Ok(()) };
    println!(
        "\nnot read in the last {}: {} with {} series and {}",
        table::seconds(unread.seconds),
        table::counted(unread.count, "metric", "metrics"),
        unread.series,
        bytes(unread.bytes)
    );
    let row = |one: api::MetricUsage| vec![one.name, one.series.to_string(), bytes(one.bytes)];
    if !unread.metrics.is_empty() {
        table::print(&["METRIC", "SERIES", "SIZE"], &Vec::from_iter(unread.metrics.into_iter().map(row)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_command_keeps_names_literal() {
        let suggestion = api::RollupSuggestion { metric: "it's.*".to_owned(), ..Default::default() };
        let command = preview_command("(a)", &suggestion);
        assert!(command.starts_with("sarsen ns apply '(a)' --dry-run rollups='[{"), "{command}");
        assert!(command.contains(r#""metrics":"it'\''s\\.\\*""#), "{command}");
    }
}

//! `sarsen tsdb analyze`.

use crate::args::InNamespace;
use crate::output::{Output, print_json};
use crate::{http, profile, table};
use serde_json::Value;

pub fn fetch_cardinality(url: Option<&str>, namespace: &InNamespace, limit: usize) -> anyhow::Result<Value> {
    http::get(
        url.unwrap_or(profile::url()),
        &namespace.path("/api/v1/status/tsdb"),
        &[("limit", limit.to_string())],
    )
}

/// Prints the `data` of `/api/v1/status/tsdb`.
pub fn print_cardinality(data: &Value, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return print_json(data);
    }
    let head = &data["headStats"];
    let [series, pairs] = ["numSeries", "numLabelPairs"].map(|key| head[key].as_u64().unwrap_or(0));
    println!("{series} series, {pairs} label pairs\n");
    for (key, header) in [
        ("seriesCountByMetricName", ["METRIC", "SERIES"]),
        ("labelValueCountByLabelName", ["LABEL", "VALUES"]),
        ("memoryInBytesByLabelName", ["LABEL", "BYTES"]),
        ("seriesCountByLabelValuePair", ["LABEL=VALUE", "SERIES"]),
    ] {
        let rows: Vec<Vec<String>> = data[key]
            .as_array()
            .into_iter()
            .flatten()
            .map(|row| vec![row["name"].as_str().unwrap_or_default().to_string(), row["value"].to_string()])
            .collect();
        table::print(&header, &rows)?;
        println!();
    }
    Ok(())
}

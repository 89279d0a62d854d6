//! `sarsen events`: the cluster's history, as one node has observed it.

use crate::args::Remote;
use crate::output::{Output, print_json, read};
use crate::{http, table};

pub fn run(remote: &Remote) -> anyhow::Result<()> {
    let data = http::status(&remote.url, "/api/v1/status/events")?;
    if remote.output == Output::Json {
        return print_json(&data["events"]);
    }
    let row = |event: api::Event| vec![table::time(event.time_ms), event.level.word().to_owned(), event.text];
    let rows: Vec<Vec<String>> = read::<api::Events>(&data)?.events.into_iter().map(row).collect();
    Ok(table::print(&["TIME", "LEVEL", "EVENT"], &rows)?)
}

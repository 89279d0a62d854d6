//! `sarsen events`: the cluster's history as one node has observed it, and the acts of administrators.

use crate::args::Remote;
use crate::output::{Output, print_json, read};
use crate::{http, table};

pub fn run(remote: &Remote, only_acts: bool) -> anyhow::Result<()> {
    let data = http::status(&remote.url, "/api/v1/status/events")?;
    if remote.output == Output::Json {
        return print_json(&data[if only_acts { "acts" } else { "events" }]);
    }

    let api::Events { events, acts } = read(&data)?;
    let events = events
        .into_iter()
        .filter(|_| !only_acts)
        .map(|event| (event.time_ms, event.level.word(), event.text));
    let mut all = Vec::from_iter(events.chain(acts.iter().map(|act| (act.time_ms, "act", act.to_string()))));
    all.sort_by_key(|(time_ms, ..)| *time_ms);

    let row =
        |(time_ms, level, text): (u64, &str, String)| vec![table::time(time_ms), level.to_owned(), text];
    Ok(table::print(&["TIME", "LEVEL", "EVENT"], &Vec::from_iter(all.into_iter().map(row)))?)
}

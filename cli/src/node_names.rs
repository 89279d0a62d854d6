//! The short names by which the output refers to nodes.

use crate::args::Remote;
use crate::http;
use crate::output::read;
use api::ClusterStatus;
use std::collections::BTreeMap;

/// Maps each node id to a unique prefix. All prefixes have the same length, which is at least eight digits.
pub fn short_names(cluster: &ClusterStatus) -> BTreeMap<String, String> {
    let ids: Vec<&str> = cluster.nodes.iter().map(|node| node.id.as_str()).collect();
    let cut = |length: usize| ids.iter().map(|id| id.get(..length).unwrap_or(id)).collect::<Vec<_>>();
    let distinct = |length: &usize| {
        let mut short = cut(*length);
        short.sort_unstable();
        short.windows(2).all(|pair| pair[0] != pair[1])
    };
    let length = (8..32).find(distinct).unwrap_or(32);
    ids.iter().map(ToString::to_string).zip(cut(length).into_iter().map(str::to_string)).collect()
}

pub fn fetch(remote: &Remote) -> anyhow::Result<ClusterStatus> {
    read(&http::get(&remote.url, "/api/v1/status/cluster", &[])?)
}

pub fn fetch_names(remote: &Remote) -> anyhow::Result<BTreeMap<String, String>> {
    Ok(short_names(&fetch(remote)?))
}

/// Replaces the node ids in `text` with their short names.
pub fn shorten_ids(text: &str, names: &BTreeMap<String, String>) -> String {
    names.iter().fold(text.to_owned(), |text, (id, name)| text.replace(id, name))
}

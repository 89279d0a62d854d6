//! `sarsen status --check`: prints the first line of the status, and reports its verdict in the exit code.

use crate::output::read;
use crate::{cluster, http, team};
use anyhow::{Context, anyhow};
use std::io::Write;
use std::process::ExitCode;

pub fn run(url: &str) -> anyhow::Result<ExitCode> {
    // The caller treats a broken pipe as success, which must never replace the verdict.
    let (verdict, explanation) = fetch(url).map_err(|error| anyhow!("{error:#}"))?;
    let _ = writeln!(std::io::stdout(), "{verdict}: {explanation}");
    let code = exit_code(&verdict)
        .with_context(|| format!("unknown verdict {verdict:?}; use a `sarsen` as new as the node"))?;
    Ok(ExitCode::from(code))
}

fn fetch(url: &str) -> anyhow::Result<(String, String)> {
    let node: api::NodeStatus = match http::status(url, "/api/v1/status/node?brief=true") {
        Err(error) if error.is::<http::Forbidden>() && team::is_bound(url) => return team::verdict(url),
        node => read(&node?)?,
    };
    if matches!(node.state, api::Phase::Starting | api::Phase::Waiting) {
        return Ok((node.state.word().to_uppercase(), node.reason));
    }
    let status: api::ClusterStatus = read(&http::status(url, "/api/v1/status/cluster")?)?;
    Ok((cluster::verdict(&status), cluster::summary(&status)))
}

/// Returns a verdict's exit code. Codes rise with severity, and skip 1 (an error) and 2 (wrong usage).
fn exit_code(verdict: &str) -> Option<u8> {
    Some(match verdict {
        "SAFE" => 0,
        "AS CONFIGURED" => 3,
        "ONE NODE" => 4,
        "DEGRADED" => 5,
        "READ-ONLY" => 6,
        "UNAVAILABLE" => 7,
        "STARTING" => 8,
        "WAITING" => 9,
        _ => return None,
    })
}

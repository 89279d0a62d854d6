//! `sarsen status` for a team: the problems, the limits and the use of its namespaces.

use crate::args::{InNamespace, Remote};
use crate::output::{Output, print_json, read};
use crate::{http, problems, table};

/// Returns whether the credentials are bound to namespaces.
pub fn is_bound(url: &str) -> bool {
    http::status(url, "/api/v1/status/user").is_ok_and(|user| user["namespaces"].is_array())
}

/// Prints the status of `namespace`, or of all namespaces of the credentials.
pub fn run(remote: &Remote, namespace: Option<String>) -> anyhow::Result<()> {
    anyhow::ensure!(namespace.as_deref() != Some(""), "--namespace is empty; name one, or omit it");
    let scope = InNamespace { namespace };
    let get = |path| http::get(&remote.url, &scope.path(path), &[]);
    let mut data = get("/api/v1/status/problems")?;
    let namespaces = get("/api/v1/admin/namespaces");
    if namespaces.as_ref().is_ok_and(|all| all.as_array().is_some_and(Vec::is_empty)) {
        // The name may come from the credentials, where the user cannot see it.
        let user: api::User = read(&get("/api/v1/status/user")?)?;
        anyhow::bail!(
            "there is no namespace `{}`; `sarsen ns list` shows those that exist, and an administrator creates one with `sarsen ns apply`",
            user.namespaces.unwrap_or_default().join("` or `")
        );
    }

    // Reading the settings and measuring the use can fail or take long, so the problems come first.
    if remote.output == Output::Table {
        let status: api::Problems = read(&data)?;
        println!("{}: {}", status.title, summary(&status));
        println!("{}", problems::describe(&status.problems, &Default::default()));
    }
    data["namespaces"] = namespaces?;
    data["usage"] = get("/api/v1/status/namespaces")?;
    if remote.output == Output::Json {
        return print_json(&data);
    }

    let settings: Vec<api::Namespace> = read(&data["namespaces"])?;
    let usage: Vec<api::NamespaceUsage> = read(&data["usage"])?;
    let tables =
        settings.iter().filter_map(|one| Some(render(one, usage.iter().find(|used| used.name == one.name)?)));
    print!("{}", Vec::from_iter(tables).join("\n"));
    Ok(())
}

/// Returns the verdict and its explanation.
pub fn verdict(url: &str) -> anyhow::Result<(String, String)> {
    let status: api::Problems = read(&http::status(url, "/api/v1/status/problems")?)?;
    Ok((status.title.clone(), summary(&status)))
}

/// Explains what the state of the cluster means for a team, and counts its problems.
fn summary(status: &api::Problems) -> String {
    let effect = match (&*status.title, status.safety) {
        ("STARTING" | "WAITING", _) => "this node is not ready",
        ("READ-ONLY", _) => "writes are refused, so tell your administrator",
        (_, api::Safety::Unavailable) => "writes and some queries get 503, so tell your administrator",
        _ => "the cluster serves reads and writes",
    };
    match status.problems.iter().filter(|one| one.severity > api::Severity::Info).count() {
        0 => format!("{effect}; your namespaces have no problem of their own"),
        count => {
            format!("{effect}; your namespaces have {}", table::counted(count as u64, "problem", "problems"))
        }
    }
}

fn render(settings: &api::Namespace, usage: &api::NamespaceUsage) -> String {
    let limits = Vec::from_iter(usage.limits.iter().map(|(name, max)| format!("{name}={max}")));
    let of_max = usage.series_max.map_or_else(String::new, |max| format!(" of {max}"));
    let cold = match usage.cold_bytes {
        0 => String::new(),
        bytes => format!(", of which {} in the cold tier", table::bytes(bytes)),
    };
    let rows = [
        ("retention", settings.retention.clone()),
        ("limits", if limits.is_empty() { "none".to_owned() } else { limits.join(", ") }),
        ("series", format!("{}{of_max} active", usage.active_series)),
        ("size", format!("{}{cold}", table::bytes(usage.bytes))),
        ("samples", format!("{} received, {} rejected", usage.samples, usage.rejected_samples)),
        ("requests", format!("{} throttled", usage.refused_requests)),
        ("queries", format!("{} in {:.1}s", usage.queries, usage.query_seconds)),
    ];
    table::render(&["NAMESPACE", &settings.name], &rows.map(|(key, value)| vec![key.to_owned(), value]))
}

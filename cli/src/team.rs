//! `sarsen status` for a team: the problems, the limits and the use of its namespaces.

use crate::args::{InNamespace, Remote};
use crate::output::{Output, print_json, read};
use crate::{http, problems, table};

/// Returns whether the credentials are bound to namespaces.
pub fn is_bound(remote: &Remote) -> bool {
    http::status(&remote.url, "/api/v1/status/user").is_ok_and(|user| user["namespaces"].is_array())
}

/// Prints the status of `namespace`, or of all namespaces of the credentials.
pub fn run(remote: &Remote, namespace: Option<String>) -> anyhow::Result<()> {
    anyhow::ensure!(namespace.as_deref() != Some(""), "--namespace is empty; name one, or omit it");
    let scope = InNamespace { namespace };
    let get = |path| http::get(&remote.url, &scope.path(path), &[]);
    let mut data = get("/api/v1/status/problems")?;
    let api::Problems { title, problems, .. } = read(&data)?;

    // Measuring the use can fail or take long, so the problems come first.
    if remote.output == Output::Table {
        let lasting = problems.iter().filter(|one| one.severity > api::Severity::Info).count();
        let count = table::counted(lasting as u64, "problem", "problems");
        println!(
            "{title}: the cluster's state; your namespaces have {}",
            if lasting > 0 { &count } else { "no problem" }
        );
        println!("{}", problems::describe(&problems, &Default::default()));
    }
    data["namespaces"] = get("/api/v1/admin/namespaces")?;
    data["usage"] = get("/api/v1/status/namespaces")?;

    let settings: Vec<api::Namespace> = read(&data["namespaces"])?;
    anyhow::ensure!(
        !settings.is_empty(),
        "there is no such namespace; an administrator creates it with `sarsen ns apply`"
    );
    if remote.output == Output::Json {
        return print_json(&data);
    }
    let usage: Vec<api::NamespaceUsage> = read(&data["usage"])?;
    let tables =
        settings.iter().filter_map(|one| Some(render(one, usage.iter().find(|used| used.name == one.name)?)));
    print!("{}", Vec::from_iter(tables).join("\n"));
    Ok(())
}

fn render(settings: &api::Namespace, usage: &api::NamespaceUsage) -> String {
    let limits = Vec::from_iter(usage.limits.iter().map(|(name, max)| format!("{name}={max}")));
    let of_max = usage.series_max.map_or_else(String::new, |max| format!(" of {max}"));
    let rows = [
        ("retention", settings.retention.clone()),
        ("limits", if limits.is_empty() { "none".to_owned() } else { limits.join(", ") }),
        ("series", format!("{}{of_max} active", usage.active_series)),
        ("size", table::bytes(usage.bytes)),
        ("samples", format!("{} received, {} rejected", usage.samples, usage.rejected_samples)),
        ("requests", format!("{} refused by the limits", usage.refused_requests)),
        ("queries", format!("{} in {:.1}s", usage.queries, usage.query_seconds)),
    ];
    table::render(&["NAMESPACE", &settings.name], &rows.map(|(key, value)| vec![key.to_owned(), value]))
}

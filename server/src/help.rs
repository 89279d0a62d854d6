//! Help that clap does not generate: the description of one setting, and the right form of common mistakes.

use crate::config::{entries, variable};
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue};
use common::terminal::shell_word;
use common::yaml::closest;
use database::namespace;

/// Flags of Prometheus, each with the key that replaces it.
const RENAMED: [(&str, &str); 13] = [
    ("--storage.tsdb.path", "data_dir"),
    ("--storage.tsdb.retention", "retention"),
    ("--storage.tsdb.retention.time", "retention"),
    ("--storage.tsdb.retention.size", "retention_bytes"),
    ("--web.listen-address", "http_listen"),
    ("--web.external-url", "external_url"),
    ("--web.route-prefix", "http_path_prefix"),
    ("--web.enable-admin-api", "http_delete_series"),
    ("--log.level", "log_level"),
    ("--log.format", "log_format"),
    ("--query.timeout", "limits.query_timeout"),
    ("--query.max-samples", "limits.query_samples_max"),
    ("--query.max-concurrency", "limits.query_concurrency_max"),
];

/// Flags of Prometheus for features that need no flag here.
const ALWAYS_ON: [&str; 3] =
    ["--web.enable-lifecycle", "--web.enable-remote-write-receiver", "--web.enable-otlp-receiver"];

/// Describes the settings of namespaces and nodes that have `name`.
pub fn setting(name: &str) -> Option<String> {
    let of_namespaces = namespace::NAMES.contains(&name).then(|| {
        format!("A namespace has this setting. Change it with `sarsen ns apply NAME {name}=VALUE`; see docs/use/namespaces.md.\n")
    });
    match (of_namespaces, node_setting(name)) {
        (Some(of_namespaces), Some(of_nodes)) => {
            Some(format!("{of_namespaces}\nEach node has one too: {of_nodes}"))
        }
        (of_namespaces, of_nodes) => of_namespaces.or(of_nodes),
    }
}

/// Describes the setting that has `name` as its key, flag or variable.
fn node_setting(name: &str) -> Option<String> {
    let entry = entries().find(|entry| {
        [entry.key, entry.name(), entry.flag, &variable(entry.key)].contains(&name.trim_start_matches('-'))
    })?;
    // The description links to other pages of the manual.
    let mut parts = entry.doc.trim().split("](../");
    let mut doc = parts.next().unwrap_or_default().to_owned();
    parts.for_each(|rest| doc += &format!("] (docs/{rest}"));
    let change = if crate::reload::is_reloadable(entry.key) { "reload" } else { "restart" };
    Some(format!(
        "{doc}\n\nkey       {}\nflag      --{} {}\nvariable  {}\ndefault   {}\nchange    needs a {change}\n",
        entry.key,
        entry.flag,
        entry.form,
        variable(entry.key),
        entry.default
    ))
}

/// Replaces clap's guess with the right form, if the mistake is a known one. `words` are the program's arguments.
pub fn add_tip(mut error: clap::Error, words: &[String]) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let flag = context(ContextKind::InvalidArg).and_then(|flag| flag_tip(&flag));
    let query = context(ContextKind::InvalidSubcommand)
        .filter(|word| words.array_windows().any(|[command, next]| command == "query" && next == word))
        .map(|expr| format!("to evaluate an expression, run: sarsen query instant {}", shell_word(&expr)));
    let keys = entries().map(|entry| entry.name()).chain(namespace::NAMES.iter().copied());
    let typo = context(ContextKind::InvalidSubcommand)
        .filter(|_| words.get(1).is_some_and(|command| command == "help"))
        .and_then(|word| Some(format!("did you mean `sarsen help {}`?", closest(&word, keys, 2)?)));
    if flag.is_some() {
        error.remove(ContextKind::SuggestedArg);
    }
    if let Some(tip) = flag.or(query).or(typo) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
    }
    error
}

fn flag_tip(flag: &str) -> Option<String> {
    if flag == "--config.file" {
        let tip = "Sarsen does not scrape, so keep that file for a Prometheus with `remote_write`. `sarsen server --config` reads Sarsen's own settings";
        return Some(tip.to_owned());
    }
    if ALWAYS_ON.contains(&flag) {
        return Some("that feature is always on; remove the flag".to_owned());
    }
    let (_, key) = RENAMED.iter().find(|(known, _)| *known == flag)?;
    let entry = entries().find(|entry| entry.key == *key).expect("BUG: not a setting");
    Some(format!("`sarsen server` calls it --{}; see `sarsen help {key}`", entry.flag))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser;

    fn error(line: &str) -> String {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        add_tip(Cli::try_parse_from(&words).unwrap_err(), &words).to_string()
    }

    #[test]
    fn known_mistakes_get_the_right_form() {
        for (flag, key) in RENAMED {
            assert!(
                error(&format!("sarsen server {flag}=1")).contains(&format!("sarsen help {key}")),
                "{flag}"
            );
        }
        let config = error("sarsen server --config.file prometheus.yml");
        assert!(config.contains("does not scrape") && !config.contains("similar argument"), "{config}");
        assert!(error("sarsen query up{a='b'}").contains(r"sarsen query instant 'up{a='\''b'\''}'"));
        assert!(error("sarsen help retension").contains("`sarsen help retention`"));
        assert!(!error("sarsen cluster up").contains("query"));
    }

    #[test]
    fn every_setting_is_described_under_each_of_its_names() {
        for entry in entries() {
            for name in [entry.key, entry.flag, &variable(entry.key)] {
                assert!(setting(name).unwrap().contains(&format!("key       {}\n", entry.key)), "{name}");
            }
        }
        assert!(namespace::NAMES.iter().all(|name| setting(name).unwrap().contains("sarsen ns apply")));
        assert_eq!(setting("server"), None);
    }
}

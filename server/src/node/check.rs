//! The checks of a configuration that a start and `sarsen check config` share.

use super::{open, token};
use crate::config::{Auto, Config};
use crate::ruler;
use crate::security::Loaded;

/// Minimum length of a join token that gets no warning.
const TOKEN_CHARS_MIN: usize = 12;

/// Reads all files that the configuration names. Fails if a node could not start with them.
pub fn files(config: &Config) -> anyhow::Result<Loaded> {
    if config.join.0.is_empty() && !config.has_node() {
        new_token(config)?;
    }
    ruler::configured::check(config)?;
    Loaded::read(config)
}

/// Fails if the join token is an unexpanded variable or a sample value, which must not protect a new cluster.
pub fn new_token(config: &Config) -> anyhow::Result<()> {
    let Auto::Set(token) = &config.join_token else { return Ok(()) };
    let token = token.reveal();
    let is_enclosed = |(open, close): &(&str, &str)| token.starts_with(open) && token.ends_with(close);
    let is_placeholder =
        [("${", "}"), ("$(", ")"), ("{{", "}}"), ("%{", "}"), ("<", ">")].iter().any(is_enclosed)
            || token
                .strip_prefix('$')
                .is_some_and(|name| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
            || token == "COPY-THE-TOKEN-HERE";
    anyhow::ensure!(
        !is_placeholder,
        "`join_token` is a placeholder that anyone can guess, because variables in it are not expanded; pass a secret in SARSEN_JOIN_TOKEN instead"
    );
    Ok(())
}

/// Returns the likely mistakes with which a node still starts.
pub fn warnings(config: &Config) -> Vec<String> {
    let is_short = matches!(&config.join_token, Auto::Set(token) if token.reveal().len() < TOKEN_CHARS_MIN);
    let short = is_short
        .then(|| "`join_token` is short enough to guess; `openssl rand -hex 24` makes a good one".to_owned());
    let token = new_token(config).err().map(|error| error.to_string()).or(short);
    let sizes = config
        .suspicious_sizes()
        .map(|(key, bytes)| format!("`{key}` is only {bytes} bytes; does it lack a unit such as MiB?"));
    let patterns =
        config.rule_files.unmatched().map(|pattern| format!("`rule_files`: no file matches {pattern}"));
    token
        .into_iter()
        .chain(config.unexpanded().map(|problem| problem.text()))
        .chain(sizes)
        .chain(patterns)
        .collect()
}

/// Returns the reasons why a node would not start, unless flags or variables complete the configuration.
pub fn omissions(config: &Config) -> impl Iterator<Item = String> {
    let errors = [open::advertised_host(config).err(), token::choose(config, false, || 0).err()];
    errors.into_iter().flatten().map(|error| format!("no node starts with this file alone: {error:#}"))
}

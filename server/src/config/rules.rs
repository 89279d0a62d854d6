//! Value types of the settings for rules and alerts.

use common::setting::Setting;
use model::Labels;
use std::path::Path;

/// Maximum number of folders in a pattern. `glob` recurses for each of them.
const FOLDERS_MAX: usize = 100;

/// Splits a list that is separated by commas, or is `none`.
fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(move |_| text.trim() != "none")
}

fn join(items: impl Iterator<Item = String>) -> String {
    Some(items.collect::<Vec<_>>().join(","))
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "none".to_owned())
}

/// Paths or patterns, each with an optional prefix `NAMESPACE=`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleFiles(pub Vec<String>);

fn has_match(pattern: &str) -> bool {
    glob::glob(pattern).is_ok_and(|paths| paths.flatten().any(|path| !path.is_dir()))
}

impl RuleFiles {
    /// Returns the patterns that match no file.
    pub fn unmatched(&self) -> impl Iterator<Item = &str> {
        self.by_namespace().map(|(_, pattern)| pattern).filter(|pattern| !has_match(pattern))
    }

    /// Makes the patterns that match only in `dir` relative to it.
    pub(super) fn look_beside(&mut self, dir: &Path) {
        let dir = glob::Pattern::escape(&dir.to_string_lossy());
        let resolve = |(item, (_, pattern)): (&String, (&str, &str))| {
            let beside = Path::new(&dir).join(pattern).display().to_string();
            match !has_match(pattern) && has_match(&beside) {
                true => item[..item.len() - pattern.len()].to_owned() + &beside,
                false => item.clone(),
            }
        };
        self.0 = self.0.iter().zip(self.by_namespace()).map(resolve).collect();
    }

    pub fn by_namespace(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|item| {
            let prefixed = item.split_once('=').filter(|(namespace, _)| !namespace.contains('/'));
            prefixed.unwrap_or((database::namespace::DEFAULT, item))
        })
    }
}

impl Setting for RuleFiles {
    const FORM: &'static str = "FILE,…";
    const EXPECTS: &'static str =
        "`none`, or paths separated by commas such as /etc/sarsen/rules/*.yml, at most 100 folders deep";

    fn parse(text: &str) -> Option<Self> {
        items(text)
            .map(|item| (!item.is_empty() && item.matches('/').count() <= FOLDERS_MAX).then(|| item.into()))
            .collect::<Option<_>>()
            .map(RuleFiles)
    }

    fn print(&self) -> String {
        join(self.0.iter().cloned())
    }
}

/// An HTTP URL without credentials, parameters or a trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseUrl(pub String);

impl Setting for BaseUrl {
    const FORM: &'static str = "URL";
    const EXPECTS: &'static str = "`none`, or a URL without credentials such as https://sarsen.example";

    fn parse(text: &str) -> Option<Self> {
        let uri: axum::http::Uri = text.parse().ok()?;
        let is_base = matches!(uri.scheme_str(), Some("http" | "https")) && !text.contains(['@', '?', '#']);
        is_base.then(|| BaseUrl(text.trim_end_matches('/').to_owned()))
    }

    fn print(&self) -> String {
        self.0.clone()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alertmanagers(Vec<BaseUrl>);

impl Alertmanagers {
    /// Returns the URLs to which alerts are posted.
    pub fn endpoints(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|url| format!("{}/api/v2/alerts", url.0.trim_end_matches("/api/v2/alerts")))
            .collect()
    }
}

impl Setting for Alertmanagers {
    const FORM: &'static str = "URL,…";
    const EXPECTS: &'static str = "`none`, or URLs separated by commas such as http://am-1:9093,http://am-2:9093; \
        credentials belong in `alertmanager_config_file`";

    fn parse(text: &str) -> Option<Self> {
        items(text).map(BaseUrl::parse).collect::<Option<_>>().map(Alertmanagers)
    }

    fn print(&self) -> String {
        join(self.0.iter().map(BaseUrl::print))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalLabels(pub Labels);

impl Setting for ExternalLabels {
    const FORM: &'static str = "NAME=VALUE,…";
    const EXPECTS: &'static str = "`none`, or labels separated by commas such as cluster=eu,env=prod";

    fn parse(text: &str) -> Option<Self> {
        // A doubled comma belongs to the value. Neither a flag nor a variable can contain NUL.
        let text = text.replace(",,", "\0");
        let items = Vec::from_iter(items(&text).map(|item| item.replace('\0', ",")));
        let pairs = items.iter().map(|item| item.split_once('=')).collect::<Option<Vec<_>>>()?;
        if pairs.iter().any(|(name, _)| name.contains(',')) {
            return None;
        }
        Labels::from_pairs(pairs).ok().map(ExternalLabels)
    }

    fn print(&self) -> String {
        join(self.0.iter().map(|(name, value)| format!("{name}={}", value.replace(',', ",,"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip_and_urls_with_credentials_are_refused() {
        let urls = Alertmanagers::parse("http://a:9093/, https://b/am/api/v2/alerts").unwrap();
        assert_eq!(urls.endpoints(), ["http://a:9093/api/v2/alerts", "https://b/am/api/v2/alerts"]);
        for bad in ["", "a:9093", "ftp://a", "http://user:password@a", "http://a?token=1", "http://a,"] {
            assert_eq!(Alertmanagers::parse(bad), None, "{bad:?}");
        }
        let files = RuleFiles::parse("a.yml, team=/b/*.yml,/c=d.yml").unwrap();
        let expected = [("default", "a.yml"), ("team", "/b/*.yml"), ("default", "/c=d.yml")];
        assert_eq!(files.by_namespace().collect::<Vec<_>>(), expected);
        for text in ["none", "a=b,c=d"] {
            assert_eq!(ExternalLabels::parse(text).unwrap().print(), text);
        }
        assert_eq!((ExternalLabels::parse("a"), ExternalLabels::parse("a=b,a=c")), (None, None));
    }
}

//! Value types of the settings for OTLP.

use common::setting::Setting;
use common::words;

words! {
    /// Prometheus's strategies for translating names.
    TranslationStrategy {
        EscapingWithSuffixes = "UnderscoreEscapingWithSuffixes",
        Escaping = "UnderscoreEscapingWithoutSuffixes",
        Suffixes = "NoUTF8EscapingWithSuffixes",
        None = "NoTranslation",
    } "`UnderscoreEscapingWithSuffixes`, `UnderscoreEscapingWithoutSuffixes`, `NoUTF8EscapingWithSuffixes` or `NoTranslation`"
}

words! {
    /// The treatment of points with delta temporality.
    OtlpDelta {
        Refuse = "refuse",
        Sum = "sum",
        Keep = "keep",
    } "`refuse`, `sum` or `keep`"
}

/// A list of attribute names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attributes(pub Vec<String>);

impl Setting for Attributes {
    const FORM: &'static str = "NAME,…";
    const EXPECTS: &'static str =
        "`none`, `*`, or names separated by commas such as k8s.pod.name,service.version";

    fn parse(text: &str) -> Option<Self> {
        if text.trim() == "none" {
            return Some(Attributes(Vec::new()));
        }
        let is_name = |name: &&str| *name == "*" || !name.is_empty() && !name.contains(['*', '[', ']', '"']);
        let names = text.split(',').map(|name| Some(name.trim()).filter(is_name).map(str::to_owned));
        names.collect::<Option<_>>().map(Attributes)
    }

    fn print(&self) -> String {
        if self.0.is_empty() { "none".to_owned() } else { self.0.join(",") }
    }
}

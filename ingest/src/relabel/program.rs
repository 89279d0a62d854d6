//! Compiled relabelling rules, with the semantics of Prometheus.

use api::RelabelRule;
use go_regex::{Anchored, Rewrite};
use model::Account;
use std::collections::BTreeMap;

/// Label values by name. No value is empty.
pub type LabelMap = BTreeMap<String, String>;

/// Size of a label set above which the remaining rules are skipped. It is far above the default label limits.
pub(super) const LABELS_BYTES_MAX: usize = 1 << 20;

const ACTIONS: &str = "replace, keep, drop, keepequal, dropequal, hashmod, labelmap, labeldrop, labelkeep, lowercase or uppercase";

/// A list of rules. It holds search state, so each thread needs its own.
pub struct Program(Vec<Rule>);

struct Rule {
    sources: Vec<String>,
    separator: String,
    target: String,
    action: Action,
}

enum Action {
    /// Expands the target's name and its value.
    Replace(Box<[Rewrite; 2]>),
    /// Keeps a series only if the outcome of the match is `keeps`.
    Match {
        regex: Anchored,
        keeps: bool,
    },
    /// Keeps a series only if the outcome of the comparison with the target is `keeps`.
    Equal {
        keeps: bool,
    },
    /// Keeps a label only if the outcome of matching its name is `keeps`.
    MatchNames {
        regex: Anchored,
        keeps: bool,
    },
    MapNames(Box<Rewrite>),
    HashMod(u64),
    Lowercase,
    Uppercase,
}

/// The effect of one rule on one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Unchanged,
    Changed,
    Dropped,
}

impl Program {
    /// Compiles `rules`, whose memory `account` keeps. The error is a message for the user.
    pub fn new(rules: &[RelabelRule], account: &Account) -> Result<Program, String> {
        let compile =
            |(rule, number)| Rule::new(rule, account).map_err(|why| format!("rule {number}: {why}"));
        rules.iter().zip(1..).map(compile).collect::<Result<_, _>>().map(Program)
    }

    /// Applies the rules, and tells `observe` the index and the effect of each. Returns false if the series is dropped.
    pub fn run(&mut self, labels: &mut LabelMap, mut observe: impl FnMut(usize, Effect)) -> bool {
        for (index, rule) in self.0.iter_mut().enumerate() {
            let effect = rule.apply(labels);
            observe(index, effect);
            let bytes = || labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
            match effect {
                Effect::Dropped => return false,
                Effect::Changed if bytes() > LABELS_BYTES_MAX => break,
                _ => {}
            }
        }
        true
    }
}

impl Rule {
    fn new(rule: &RelabelRule, account: &Account) -> Result<Rule, String> {
        let name = rule.action.as_deref().unwrap_or("replace").to_lowercase();
        let regex = rule.regex.as_deref().unwrap_or("(.*)");
        let replacement = rule.replacement.as_deref().unwrap_or("$1");
        let separator = rule.separator.as_deref().unwrap_or(";");
        let (target, modulus) = (rule.target_label.as_deref().unwrap_or(""), rule.modulus.unwrap_or(0));
        let anchored = || Anchored::within(regex, account).map_err(|error| error.to_string());
        let rewrite = |template| Rewrite::new(regex, template, account).map_err(|error| error.to_string());
        let action = match name.as_str() {
            "replace" => Action::Replace(Box::new([rewrite(target)?, rewrite(replacement)?])),
            "keep" | "drop" => Action::Match { regex: anchored()?, keeps: name == "keep" },
            "keepequal" | "dropequal" => Action::Equal { keeps: name == "keepequal" },
            "labelkeep" | "labeldrop" => {
                Action::MatchNames { regex: anchored()?, keeps: name == "labelkeep" }
            }
            "labelmap" => Action::MapNames(Box::new(rewrite(replacement)?)),
            "hashmod" if modulus == 0 => return Err("the action `hashmod` needs a `modulus` above 0".into()),
            "hashmod" => Action::HashMod(modulus),
            "lowercase" => Action::Lowercase,
            "uppercase" => Action::Uppercase,
            _ => return Err(format!("unknown action `{name}`; use {ACTIONS}")),
        };
        let has_target =
            !matches!(action, Action::Match { .. } | Action::MatchNames { .. } | Action::MapNames(_));
        if has_target && target.is_empty() {
            return Err(format!("the action `{name}` needs a `target_label`"));
        }
        let refused: &[&str] = match action {
            Action::MatchNames { .. } => {
                &["source_labels", "separator", "target_label", "modulus", "replacement"]
            }
            Action::Equal { .. } => &["separator", "regex", "modulus", "replacement"],
            Action::Lowercase | Action::Uppercase => &["replacement"],
            _ => &[],
        };
        let given = [
            ("source_labels", !rule.source_labels.is_empty()),
            ("separator", separator != ";"),
            ("target_label", !target.is_empty()),
            ("regex", regex != "(.*)"),
            ("modulus", modulus != 0),
            ("replacement", replacement != "$1"),
        ];
        if let Some((key, _)) = given.iter().find(|(key, is_given)| *is_given && refused.contains(key)) {
            return Err(format!("the action `{name}` takes no `{key}`"));
        }
        let sources = rule.source_labels.clone();
        Ok(Rule { sources, separator: separator.to_owned(), target: target.to_owned(), action })
    }

    fn apply(&mut self, labels: &mut LabelMap) -> Effect {
        let get = |name: &String| labels.get(name).map_or("", String::as_str);
        let source = self.sources.iter().map(get).collect::<Vec<_>>().join(&self.separator);
        let keep_if = |is_kept| if is_kept { Effect::Unchanged } else { Effect::Dropped };
        let updates: Vec<(String, String)> = match &mut self.action {
            Action::Match { regex, keeps } => return keep_if(regex.is_match(&source) == *keeps),
            Action::Equal { keeps } => return keep_if((get(&self.target) == source) == *keeps),
            Action::Replace(rewrites) => {
                let [name, value] = rewrites.each_mut().map(|rewrite| Some(rewrite.apply(&source)?.concat()));
                name.zip(value).into_iter().collect()
            }
            Action::MatchNames { regex, keeps } => {
                let removed = labels.keys().filter(|name| regex.is_match(name) != *keeps);
                removed.map(|name| (name.clone(), String::new())).collect()
            }
            Action::MapNames(rewrite) => {
                let copy =
                    |(name, value): (&String, &String)| Some((rewrite.apply(name)?.concat(), value.clone()));
                labels.iter().filter_map(copy).collect()
            }
            Action::HashMod(modulus) => {
                let last_half = u128::from_be_bytes(md5::compute(&source).0) as u64;
                vec![(self.target.clone(), (last_half % *modulus).to_string())]
            }
            Action::Lowercase => vec![(self.target.clone(), map_case(&source, char::to_lowercase))],
            Action::Uppercase => vec![(self.target.clone(), map_case(&source, char::to_uppercase))],
        };
        let mut effect = Effect::Unchanged;
        for (name, value) in updates {
            if !name.is_empty() && labels.get(&name).map_or("", String::as_str) != value {
                effect = Effect::Changed;
                let _ = if value.is_empty() { labels.remove(&name) } else { labels.insert(name, value) };
            }
        }
        effect
    }
}

/// Changes the case character by character, like Go. A character without a single counterpart, such as `ß`, stays.
fn map_case<I: ExactSizeIterator<Item = char>>(text: &str, map: fn(char) -> I) -> String {
    text.chars()
        .map(|c| Some(map(c)).filter(|mapped| mapped.len() == 1).and_then(I::last).unwrap_or(c))
        .collect()
}

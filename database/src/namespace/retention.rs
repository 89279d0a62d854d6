//! The `retention_rules` setting.

use super::config::{OFF, or_off};
use super::selector;
use common::setting::{Retention, Setting};
use model::Matcher;

const RULES_MAX: usize = 20;
/// Maximum length of one rule, which also bounds its number of matchers.
const RULE_BYTES_MAX: usize = 2048;

/// The retention of the series that match a client's selector. Of several, the shortest applies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rule {
    pub selector: Vec<Matcher>,
    pub retention_ms: i64,
}

/// Parses rules such as `{env="dev"}:7d, debug_total:1d`. The error is a message for the user.
pub(super) fn parse(text: &str) -> Result<Vec<Rule>, String> {
    // Escapes can make the normal form longer than a rule may be.
    parse_list(&print(&parse_list(text)?))
}

fn parse_list(text: &str) -> Result<Vec<Rule>, String> {
    let (mut quote, mut is_escaped, mut is_inside) = (None, false, false);
    let is_separator = move |c: char| {
        match (quote, c) {
            _ if std::mem::take(&mut is_escaped) => {}
            (Some('"' | '\''), '\\') => is_escaped = true,
            (Some(open), _) => quote = (c != open).then_some(open),
            (None, '"' | '\'' | '`') => quote = Some(c),
            (None, '{' | '}') => is_inside = c == '{',
            (None, _) => return !is_inside && matches!(c, ',' | '\n'),
        }
        false
    };
    let rule = |text: &str| {
        let parts =
            text.rsplit_once(':').map(|(selector, time)| (selector.trim(), Retention::parse(time.trim())));
        let Some((selector, Some(Retention::Millis(retention_ms)))) = parts else {
            return Err(format!("`{text}` is not a selector with a duration, such as {{env=\"dev\"}}:7d"));
        };
        match selector::parse(selector)? {
            selector if selector.is_empty() => {
                Err("to keep all series for a shorter time, set `retention`".into())
            }
            selector => Ok(Rule { selector, retention_ms }),
        }
    };
    let texts: Vec<&str> =
        text.split(is_separator).map(str::trim).filter(|one| ![OFF, ""].contains(one)).collect();
    if texts.len() > RULES_MAX || texts.iter().any(|text| text.len() > RULE_BYTES_MAX) {
        return Err(format!("a namespace has at most {RULES_MAX} rules of at most {RULE_BYTES_MAX} bytes"));
    }
    texts.into_iter().map(rule).collect()
}

pub(super) fn print(rules: &[Rule]) -> String {
    let print = |rule: &Rule| {
        format!("{}:{}", selector::print(&rule.selector), Retention::Millis(rule.retention_ms).print())
    };
    or_off(&rules.iter().map(print).reduce(|all, rule| format!("{all}, {rule}")))
}

/// Fails if one of the rules could have no effect, because the namespace keeps nothing for more than `longest_ms`.
pub(crate) fn check(rules: &[Rule], longest_ms: i64) -> Result<(), String> {
    match rules.iter().any(|rule| rule.retention_ms > longest_ms) {
        true => Err(format!(
            "`retention_rules` can only shorten the retention of {}; to keep some series longer, raise `retention`, and give the others a rule with `!=`",
            Retention::Millis(longest_ms).print()
        )),
        false => Ok(()),
    }
}

/// Returns whether `rule` may expire samples that `before` keep.
pub(crate) fn is_shorter(rule: &Rule, before: &[Rule]) -> bool {
    let includes = |old: &&Rule| old.selector.iter().all(|matcher| rule.selector.contains(matcher));
    before.iter().filter(includes).all(|old| rule.retention_ms < old.retention_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize(text: &str) -> Result<String, String> {
        Ok(print(&parse(text)?))
    }

    #[test]
    fn rules_have_a_normal_form() {
        let text = "{env!='prod', a=~\"x,\\\"}:1d\"}: 168h\n job:up:rate:1d,";
        let normal = r#"{env!="prod",a=~"x,\"}:1d"}:1w, {__name__="job:up:rate"}:1d"#;
        assert_eq!(normalize(text).as_deref(), Ok(normal));
        assert_eq!(normalize(normal).as_deref(), Ok(normal));
        assert_eq!(normalize("").as_deref(), Ok(OFF));
        for wrong in
            ["7d", "{}:7d", "up:forever", "sum(up):1d", "{a=}:1d", "up offset 1h:1d", &"up:1d,".repeat(21)]
        {
            assert!(normalize(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_a_rule_that_no_earlier_one_includes_is_shorter() {
        let before = parse(r#"{env="dev"}:7d"#).unwrap();
        let is_shorter = |text: &str| is_shorter(&parse(text).unwrap()[0], &before);
        assert!(is_shorter(r#"{env="dev"}:6d"#) && is_shorter(r#"{env="test"}:8d"#));
        assert!(!is_shorter(r#"{env="dev"}:7d"#) && !is_shorter(r#"up{env="dev"}:8d"#));
    }
}

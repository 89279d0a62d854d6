//! How series of different namespaces are told apart. `docs/decisions/0012-namespaces.md` has the reasons.
//!
//! ```text
//! default   {__name__="up", job="x"}
//! team-a    {""="team-a", __name__="up", job="x"}
//! ```
//!
//! Clients can neither write nor see the label with the empty name.
//!
//! Invariant: a selector without a matcher for that label selects only series of `default`.

use crate::labels::{self, Iter};
use crate::{Labels, MatchOp, Matcher};
use std::borrow::Cow;
use std::sync::LazyLock;

/// The namespace that always exists. Its series have no [`LABEL`].
pub const DEFAULT: &str = "default";
/// The name of the label that holds a series' namespace.
pub const LABEL: &str = "";
/// The suffixes that metric names add to the name of their family.
pub const FAMILY_SUFFIXES: [&str; 9] =
    ["", "_total", "_created", "_bucket", "_sum", "_count", "_gsum", "_gcount", "_info"];
/// Encloses the namespace in a [qualified](qualify) name.
pub const QUALIFIER: char = '\0';
const NAME_BYTES_MAX: usize = 150;

/// Fails unless `name` can be a namespace. The valid names are the tenant ids of Mimir.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.!*'()".contains(c);
    if !["", ".", ".."].contains(&name) && name.len() <= NAME_BYTES_MAX && name.chars().all(is_allowed) {
        return Ok(());
    }
    let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX + 1)];
    Err(format!(
        "{name:?} is not a valid namespace name: use 1 to {NAME_BYTES_MAX} letters, digits and characters of -_.!*'()"
    ))
}

/// Returns the bytes that precede the labels of each series in `namespace`.
pub fn prefix(namespace: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    if namespace != DEFAULT {
        labels::push(&mut bytes, LABEL.as_bytes(), namespace.as_bytes());
    }
    bytes
}

/// Splits label bytes into their [`prefix`] and the labels that clients see.
#[inline]
pub fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    match labels::take_pair(bytes) {
        Some(([], _, rest)) => (&bytes[..bytes.len() - rest.len()], rest),
        _ => (&[], bytes),
    }
}

/// Returns the namespace of the series with these canonical label bytes.
pub fn of(canonical: &[u8]) -> &str {
    Iter::new(split(canonical).0).next().map_or(DEFAULT, |(_, namespace)| namespace)
}

/// Returns the labels that clients see.
pub fn strip(labels: Labels) -> Labels {
    match split(labels.as_bytes()) {
        ([], _) => labels,
        (_, rest) => Labels::from_canonical(rest),
    }
}

/// Returns the matcher for the series of `namespace`.
pub fn matcher(namespace: &str) -> Matcher {
    Matcher::equal(LABEL, if namespace == DEFAULT { "" } else { namespace })
}

/// The label that names the namespace of a series in a read of several.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// Returns the matcher for the series of all namespaces.
pub fn any() -> Matcher {
    // Background loops ask for it every second, and clones share the compiled expression.
    static ANY: LazyLock<Matcher> =
        LazyLock::new(|| Matcher::new(LABEL, MatchOp::Matches, ".*").expect("BUG: the regex is invalid"));
    ANY.clone()
}

/// Returns whether `selector` has a matcher for [`LABEL`].
pub fn is_named_in(selector: &[Matcher]) -> bool {
    selector.iter().any(|matcher| matcher.name == LABEL)
}

/// Returns whether `selector` selects the series with these labels.
pub fn selects(selector: &[Matcher], labels: &Labels) -> bool {
    selector.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default()))
        && (split(labels.as_bytes()).0.is_empty() || is_named_in(selector))
}

/// Returns whether `selector` may select series of `namespace`.
pub fn may_select(selector: &[Matcher], namespace: &str) -> bool {
    let label = matcher(namespace).value;
    (label.is_empty() || is_named_in(selector))
        && selector.iter().all(|matcher| matcher.name != LABEL || matcher.matches(&label))
}

/// Converts a client's selector to one for the stored series of `namespace`. For the client, no series has [`LABEL`].
pub fn confine(namespace: &str, selector: &[Matcher]) -> Vec<Matcher> {
    let mut confined: Vec<Matcher> = selector.iter().filter(|one| one.name != LABEL).cloned().collect();
    if selector.iter().any(|one| one.name == LABEL && !one.matches_missing()) {
        // These two contradict each other.
        confined.extend([matcher(DEFAULT), Matcher::equal(LABEL, DEFAULT)]);
    } else if namespace != DEFAULT || confined.is_empty() && !selector.is_empty() {
        confined.push(matcher(namespace));
    }
    confined
}

/// Returns a name for the metric or family `name` of `namespace` that is unique among all namespaces.
pub fn qualify<'a>(namespace: &str, name: &'a str) -> Cow<'a, str> {
    if namespace == DEFAULT { name.into() } else { format!("{QUALIFIER}{namespace}{QUALIFIER}{name}").into() }
}

/// Returns the namespace and the name in the output of [`qualify`].
pub fn unqualify(qualified: &str) -> (&str, &str) {
    qualified
        .strip_prefix(QUALIFIER)
        .and_then(|rest| rest.split_once(QUALIFIER))
        .unwrap_or((DEFAULT, qualified))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeriesKey;

    const NAMESPACES: [&str; 3] = [DEFAULT, "a", "b"];

    fn stored(namespace: &str) -> Labels {
        let labels = Labels::from_pairs([("__name__", "up")]).unwrap();
        Labels::from_canonical(&[&prefix(namespace), labels.as_bytes()].concat())
    }

    #[test]
    fn the_namespace_is_found_and_stripped() {
        for namespace in [DEFAULT, "a", &"x".repeat(NAME_BYTES_MAX)] {
            assert_eq!(of(stored(namespace).as_bytes()), namespace);
            assert_eq!(strip(stored(namespace)), stored(DEFAULT));
            assert_eq!(unqualify(&qualify(namespace, "up")), (namespace, "up"));
        }
        let twice = [prefix("a"), prefix("b")].concat();
        assert!(!labels::is_canonical(&twice));
    }

    #[test]
    fn no_selector_of_a_client_leaves_its_namespace() {
        let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Matches, MatchOp::NotMatches];
        for (op, value) in ops.into_iter().flat_map(|op| ["", "a", "default", ".*", ".+"].map(|v| (op, v))) {
            let forged = Matcher::new(LABEL, op, value).unwrap();
            for (own, other) in NAMESPACES.into_iter().flat_map(|own| NAMESPACES.map(|other| (own, other))) {
                let expected = own == other && forged.matches_missing();
                let confined = confine(own, std::slice::from_ref(&forged));
                assert_eq!(selects(&confined, &stored(other)), expected, "{forged} in {own} on {other}");
                assert_eq!(selects(&confine(own, &[]), &stored(other)), own == other);
            }
        }
    }

    #[test]
    fn no_bytes_of_a_client_have_the_id_of_another_namespace() {
        let key = SeriesKey([1, 2, 3, 4]);
        for (own, other) in NAMESPACES.into_iter().flat_map(|own| NAMESPACES.map(|other| (own, other))) {
            let id = |sent: &Labels| key.hash(sent.as_bytes()).0 ^ key.mask(&prefix(own));
            let target = key.id(stored(other).as_bytes()).0;
            assert_eq!(id(&stored(DEFAULT)) == target, own == other);
            assert!(NAMESPACES[1..].iter().all(|forged| id(&stored(forged)) != target));
        }
    }

    #[test]
    fn names_are_tenant_ids() {
        assert!(["a", "Team.A", "x-1_(2)"].iter().all(|name| check_name(name).is_ok()));
        for name in ["", "..", "a b", "a|b", "a/b", "\0", &"é".repeat(100), &"a".repeat(151)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}

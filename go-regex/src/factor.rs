//! Factors common prefixes out of alternations.
//!
//! For `host-1:.*|host-2:.*|…` with 20,000 hosts, an automaton tracks all branches at once, which takes 16 ms per
//! value. Rewritten as `host-(?:1:.*|2:.*|…)`, the expression has only a few active branches at each character.

use regex_syntax::hir::{Hir, HirKind, Literal};

/// Minimum number of branches for an alternation to be factored.
const BRANCHES_MIN: usize = 16;
/// Maximum factoring depth. It is limited because [`Hir`] is traversed recursively.
const DEPTH_MAX: usize = 32;

/// Returns an alternation of `branches` that preserves their priority order.
pub fn alternation(branches: Vec<Hir>) -> Hir {
    // Pure literals need no factoring: they are searched as a list, or the compiler builds a trie for them.
    let are_words = || branches.iter().all(|branch| matches!(branch.kind(), HirKind::Literal(_)));
    if branches.len() < BRANCHES_MIN || are_words() {
        return Hir::alternation(branches);
    }
    factor(branches, DEPTH_MAX)
}

fn factor(branches: Vec<Hir>, depth: usize) -> Hir {
    if depth == 0 || branches.len() == 1 {
        return Hir::alternation(branches);
    }
    let mut factored = Vec::new();
    let mut rest = branches.into_iter().peekable();
    while let Some(first) = rest.next() {
        let mut prefix = text(&first).to_owned();
        let mut group = vec![first];
        while let Some(next) = rest.next_if(|next| common(&prefix, text(next)) > 0) {
            prefix.truncate(common(&prefix, text(&next)));
            group.push(next);
        }
        if group.len() == 1 {
            factored.append(&mut group);
            continue;
        }
        let ends = group.into_iter().map(|branch| without(branch, prefix.len())).collect();
        factored.push(Hir::concat(vec![Hir::literal(prefix.into_bytes()), factor(ends, depth - 1)]));
    }
    Hir::alternation(factored)
}

/// Returns the literal prefix of a branch.
fn text(branch: &Hir) -> &str {
    let first = match branch.kind() {
        HirKind::Concat(parts) => parts.first().map(Hir::kind),
        kind => Some(kind),
    };
    match first {
        Some(HirKind::Literal(Literal(text))) => std::str::from_utf8(text).unwrap_or_default(),
        _ => "",
    }
}

/// Returns the length in bytes of the common prefix of `a` and `b`, counting only whole characters.
fn common(a: &str, b: &str) -> usize {
    a.chars().zip(b.chars()).take_while(|(a, b)| a == b).map(|(c, _)| c.len_utf8()).sum()
}

/// Removes the first `len` bytes of a branch's literal prefix.
fn without(branch: Hir, len: usize) -> Hir {
    match branch.into_kind() {
        HirKind::Literal(Literal(text)) => Hir::literal(&text[len..]),
        HirKind::Concat(mut parts) => {
            let first = std::mem::replace(&mut parts[0], Hir::empty());
            parts[0] = without(first, len);
            Hir::concat(parts)
        }
        _ => unreachable!("BUG: a branch without the text that it begins with"),
    }
}

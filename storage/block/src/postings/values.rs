//! A set of label values defined by a regular expression. It can test single values or drive an FST search.

use fst::Automaton;
use go_regex::{Anchored, Table};
use regex_automata::dfa::Automaton as _;
use regex_automata::util::primitives::StateID;
use regex_automata::{Anchored as Anchor, Input};

/// The label values that match a regular expression, or their complement.
pub struct Values<'a> {
    regex: &'a Anchored,
    negated: bool,
}

/// The result of [`Values::test`].
pub struct Verdict {
    pub is_member: bool,
    /// If known, a bound up to which the set has no further value: none sorts before it, and none begins with it.
    pub excluded_through: Option<Vec<u8>>,
}

impl<'a> Values<'a> {
    /// Creates the set of values that match `regex`, or its complement if `negated`.
    pub fn new(regex: &'a Anchored, negated: bool) -> Values<'a> {
        Values { regex, negated }
    }

    #[inline]
    pub fn contains(&self, value: &str) -> bool {
        self.regex.is_match(value) != self.negated
    }

    /// Like [`Values::contains`], for a search of sorted values.
    pub fn test(&self, value: &str) -> Verdict {
        let Some(walk) = self.automaton(&[]).filter(|_| self.regex.words().is_none()) else {
            return Verdict { is_member: self.contains(value), excluded_through: None };
        };

        let mut state = walk.start();
        for (at, byte) in value.bytes().enumerate() {
            let is_excluded = |byte: &u8| !walk.can_match(&walk.accept(&state, *byte));
            if let Some(last) = (byte..=u8::MAX).take_while(is_excluded).last() {
                let bound = [&value.as_bytes()[..at], &[last]].concat();
                return Verdict { is_member: false, excluded_through: Some(bound) };
            }
            state = walk.accept(&state, byte);
        }
        Verdict { is_member: walk.is_match(&state), excluded_through: None }
    }

    /// Returns the sorted values if the expression is a list of literals and is not negated.
    pub fn words(&self) -> Option<&'a [String]> {
        self.regex.words().filter(|_| !self.negated)
    }

    /// Returns whether the set may have a value that is at least `first`, and less than `end` if that is given.
    pub(crate) fn may_lie_in(&self, first: &[u8], end: Option<&[u8]>) -> bool {
        if let Some(words) = self.words() {
            let next = words.get(words.partition_point(|word| word.as_bytes() < first));
            return next.is_some_and(|word| end.is_none_or(|end| word.as_bytes() < end));
        }
        let Some(walk) = self.automaton(&[]) else { return true };

        // All values in the range begin with the common prefix of its bounds, and continue between them.
        let end = end.unwrap_or(&[u8::MAX]);
        let shared = first.iter().zip(end).take_while(|(a, b)| a == b).count();
        let state = first[..shared].iter().fold(walk.start(), |state, byte| walk.accept(&state, *byte));
        let mut next = first.get(shared).copied().unwrap_or(0)..=end.get(shared).copied().unwrap_or(u8::MAX);
        walk.is_match(&state) || next.any(|byte| walk.can_match(&walk.accept(&state, byte)))
    }

    /// Returns an automaton that accepts `prefix` followed by a value in the set, or `None` if the expression is too
    /// complex.
    pub(crate) fn automaton<'p>(&self, prefix: &'p [u8]) -> Option<Walk<'a, 'p>>
    where
        'a: 'p,
    {
        let (machine, start) = match self.regex.words() {
            Some(words) => (Machine::Words(words), WalkState::Words { from: 0, to: words.len(), read: 0 }),
            None => {
                let table = self.regex.table()?;
                let start = table.start_state_forward(&Input::new("").anchored(Anchor::Yes)).ok()?;
                (Machine::Table(table), WalkState::State(start))
            }
        };
        Some(Walk { machine, start, negated: self.negated, prefix })
    }
}

/// See [`Values::automaton`].
pub(crate) struct Walk<'a, 'p> {
    machine: Machine<'a>,
    /// State after the prefix, at the start of the value.
    start: WalkState,
    negated: bool,
    prefix: &'p [u8],
}

#[derive(Clone, Copy)]
enum Machine<'a> {
    Table(&'a Table),
    Words(&'a [String]),
}

/// Automaton state after reading part of a key.
#[derive(Clone, Copy)]
pub(crate) enum WalkState {
    Prefix(usize),
    State(StateID),
    /// The range of literals that start with the `read` bytes of the value consumed so far.
    Words {
        from: usize,
        to: usize,
        read: usize,
    },
    Dead,
}

impl Automaton for Walk<'_, '_> {
    type State = WalkState;

    fn start(&self) -> WalkState {
        if self.prefix.is_empty() { self.start } else { WalkState::Prefix(0) }
    }

    fn is_match(&self, reached: &WalkState) -> bool {
        match (*reached, self.machine) {
            (WalkState::State(state), Machine::Table(table)) => {
                table.is_match_state(table.next_eoi_state(state)) != self.negated
            }
            // The literals are sorted, so an exact match is first in the range.
            (WalkState::Words { from, to, read }, Machine::Words(words)) => {
                words[from..to].first().is_some_and(|word| word.len() == read) != self.negated
            }
            _ => false,
        }
    }

    fn can_match(&self, reached: &WalkState) -> bool {
        match (*reached, self.machine) {
            (WalkState::Prefix(_), _) => true,
            (WalkState::State(state), Machine::Table(table)) => self.negated || !table.is_dead_state(state),
            (WalkState::Words { from, to, .. }, _) => self.negated || from < to,
            _ => false,
        }
    }

    fn accept(&self, reached: &WalkState, byte: u8) -> WalkState {
        match (*reached, self.machine) {
            (WalkState::Prefix(at), _) if self.prefix.get(at) == Some(&byte) => {
                if at + 1 == self.prefix.len() { self.start } else { WalkState::Prefix(at + 1) }
            }
            (WalkState::State(state), Machine::Table(table)) => {
                WalkState::State(table.next_state(state, byte))
            }
            (WalkState::Words { from, to, read }, Machine::Words(words)) => {
                let words = &words[from..to];
                let next = |word: &String| word.as_bytes().get(read).copied();
                let before = words.partition_point(|word| next(word) < Some(byte));
                let len = words[before..].partition_point(|word| next(word) == Some(byte));
                WalkState::Words { from: from + before, to: from + before + len, read: read + 1 }
            }
            _ => WalkState::Dead,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn verdict_excludes_no_later_member(
            regex in r"(a|c|é|\\\.|\[\^\.\]\*|\.\*|\(b\|ca\)|\[b-c\]\?){0,4}",
            is_negated: bool,
            texts in prop::collection::btree_set("[abcé.]{0,4}", 0..40),
        ) {
            let regex = Anchored::new(&regex).unwrap();
            let values = Values::new(&regex, is_negated);
            for text in &texts {
                let Verdict { is_member, excluded_through } = values.test(text);
                prop_assert_eq!(is_member, values.contains(text));

                let Some(bound) = excluded_through else { continue };
                let is_covered = |later: &&String| later.as_bytes() < &bound[..] || later.as_bytes().starts_with(&bound);
                prop_assert!(!texts.range(text.clone()..).filter(is_covered).any(|later| values.contains(later)));
            }
        }
    }
}

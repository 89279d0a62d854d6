//! Whole-string matching.

use super::Error;
use super::automaton::Automaton;
use super::parse::{self, parse};
use super::words::words;
use regex_automata::dfa::{StartKind, dense};
use regex_syntax::hir::{Hir, HirKind};
use resources::memory::Account;
use std::sync::OnceLock;

/// A regular expression that matches whole strings.
pub struct Anchored(Kind);

enum Kind {
    /// All matching strings, sorted. Searching this list is faster than any automaton.
    Words(Vec<String>),
    Automaton {
        automaton: Box<Automaton>,
        required: Required,
        /// Built on first use by an index.
        table: OnceLock<Option<Box<Table>>>,
    },
}

/// A text that every matching string has. Looking for it rejects most strings faster than the automaton.
enum Required {
    Suffix(Box<str>),
    Part(Box<str>),
    Nothing,
}

impl Required {
    fn of(hir: &Hir) -> Required {
        let HirKind::Concat(parts) = hir.kind() else { return Required::Nothing };
        let text = |part: &Hir| match part.kind() {
            HirKind::Literal(literal) => str::from_utf8(&literal.0).ok().map(Box::<str>::from),
            _ => None,
        };
        if let Some(suffix) = parts.last().and_then(text) {
            return Required::Suffix(suffix);
        }
        // The automaton rejects a wrong prefix at once.
        parts
            .iter()
            .skip(1)
            .filter_map(text)
            .max_by_key(|text| text.len())
            .map_or(Required::Nothing, Required::Part)
    }

    fn is_in(&self, value: &str) -> bool {
        match self {
            Required::Suffix(text) => value.ends_with(&**text),
            Required::Part(text) => value.contains(&**text),
            Required::Nothing => true,
        }
    }

    fn memory(&self) -> usize {
        match self {
            Required::Suffix(text) | Required::Part(text) => text.len(),
            Required::Nothing => 0,
        }
    }
}

/// A fully built DFA transition table.
pub type Table = dense::DFA<Vec<u32>>;

impl Anchored {
    pub fn new(expression: &str) -> Result<Anchored, Error> {
        Anchored::within(expression, &Account::default())
    }

    /// Compiles an expression for a request, whose account keeps the memory.
    pub fn within(expression: &str, account: &Account) -> Result<Anchored, Error> {
        let room = account.reserve(parse::memory(expression))?;
        let anchored = Anchored::of(parse(expression, &|_, _| false)?.hir, expression, account)?;
        drop(room);
        account.keep(anchored.memory() as u64)?;
        Ok(anchored)
    }

    /// Compiles an expression read from disk. Earlier releases accepted some that Go rejects, such as `a**`.
    pub fn stored(expression: &str) -> Result<Anchored, Error> {
        Anchored::new(expression).or_else(|error| {
            let mut parser = regex_syntax::ParserBuilder::new().dot_matches_new_line(true).build();
            Anchored::of(parser.parse(expression).map_err(|_| error)?, expression, &Account::default())
        })
    }

    fn of(hir: Hir, expression: &str, account: &Account) -> Result<Anchored, Error> {
        Ok(Anchored(match words(&hir, expression.len()) {
            Some(words) => Kind::Words(words),
            None => {
                let required = Required::of(&hir);
                let automaton = Box::new(Automaton::new(hir, expression, account)?);
                Kind::Automaton { automaton, required, table: OnceLock::new() }
            }
        }))
    }

    /// Returns the memory in bytes that the expression can grow to.
    pub fn memory(&self) -> usize {
        match &self.0 {
            Kind::Words(words) => words.iter().map(|word| size_of::<String>() + 8 + word.len()).sum(),
            Kind::Automaton { automaton, required, .. } => {
                required.memory() + automaton.memory() + automaton.table_bytes_max()
            }
        }
    }

    /// Returns whether all of `value` matches.
    pub fn is_match(&self, value: &str) -> bool {
        match &self.0 {
            Kind::Words(words) if words.len() <= 8 => words.iter().any(|word| word == value),
            Kind::Words(words) => words.binary_search_by(|word| word.as_str().cmp(value)).is_ok(),
            Kind::Automaton { required, .. } if !required.is_in(value) => false,
            Kind::Automaton { automaton, .. } => match &automaton.alphabet {
                None => automaton.is_match(value),
                Some(alphabet) => automaton.is_match(&alphabet.translate(value)),
            },
        }
    }

    /// Returns all matching strings in sorted order, if the expression is equivalent to a list of strings.
    pub fn words(&self) -> Option<&[String]> {
        match &self.0 {
            Kind::Words(words) => Some(words),
            Kind::Automaton { .. } => None,
        }
    }

    /// Returns the DFA for traversing an index, or `None` if the expression has [words](Self::words) or is too large.
    /// A string matches if the end-of-input transition from its last state leads to a match state.
    pub fn table(&self) -> Option<&Table> {
        let Kind::Automaton { automaton, table, .. } = &self.0 else { return None };
        table.get_or_init(|| build_table(automaton).map(Box::new)).as_deref()
    }
}

fn build_table(automaton: &Automaton) -> Option<Table> {
    let bytes_max = automaton.table_bytes_max();
    // An index stores untranslated strings, so it cannot be traversed with a reduced alphabet.
    if automaton.alphabet.is_some() || automaton.program().memory_usage() > bytes_max {
        return None;
    }
    let config = dense::Config::new()
        .start_kind(StartKind::Anchored)
        .dfa_size_limit(Some(bytes_max))
        .determinize_size_limit(Some(4 * bytes_max));
    dense::Builder::new().configure(config).build_from_nfa(automaton.program()).ok()
}

//! Whole-string matching.

use super::Error;
use super::automaton::Automaton;
use super::parse::{self, parse};
use super::words::words;
use regex_automata::dfa::{StartKind, dense};
use regex_syntax::hir::Hir;
use resources::memory::Account;
use std::sync::OnceLock;

/// A regular expression that matches whole strings.
pub struct Anchored(Kind);

enum Kind {
    /// All matching strings, sorted. Searching this list is faster than any automaton.
    Words(Vec<String>),
    Automaton {
        automaton: Box<Automaton>,
        /// Built on first use by an index.
        table: OnceLock<Option<Box<Table>>>,
    },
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
                let automaton = Box::new(Automaton::new(hir, expression, account)?);
                Kind::Automaton { automaton, table: OnceLock::new() }
            }
        }))
    }

    /// Returns the memory in bytes that the expression can grow to.
    pub fn memory(&self) -> usize {
        match &self.0 {
            Kind::Words(words) => words.iter().map(|word| size_of::<String>() + 8 + word.len()).sum(),
            Kind::Automaton { automaton, .. } => automaton.memory() + automaton.table_bytes_max(),
        }
    }

    /// Returns whether all of `value` matches.
    pub fn is_match(&self, value: &str) -> bool {
        match &self.0 {
            Kind::Words(words) if words.len() <= 8 => words.iter().any(|word| word == value),
            Kind::Words(words) => words.binary_search_by(|word| word.as_str().cmp(value)).is_ok(),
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
        let Kind::Automaton { automaton, table } = &self.0 else { return None };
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

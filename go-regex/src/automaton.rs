//! A compiled expression.

use super::Error;
use super::alphabet::Alphabet;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{Compiler, Config, NFA, WhichCaptures};
use regex_automata::util::pool::Pool;
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{Hir, Look};
use resources::memory::Account;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// A lazy DFA that matches whole strings.
pub struct Automaton {
    /// The reduced alphabet, if any. Input must be translated with it before matching.
    pub alphabet: Option<Alphabet>,
    /// Builds states on demand, and discards them when its cache is full.
    states: DFA,
    /// State caches, one for each thread that is matching.
    known: Pool<Cache, MakeCache>,
}

type MakeCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// Maximum size of a compiled expression. An alternation of 20,000 host names containing dots takes 23 MB.
const PROGRAM_BYTES_MAX: usize = 32 << 20;

/// Size limit of the first attempt to compile. Each further attempt reserves eight times as much.
const PROGRAM_BYTES_FIRST: usize = 64 << 10;

impl Automaton {
    /// Compiles `hir`. `expression` is its source text, for error messages.
    pub fn new(hir: Hir, expression: &str, account: &Account) -> Result<Automaton, Error> {
        let whole = Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]);
        let (alphabet, small) = Alphabet::shrink(&whole).unzip();
        let captures = match whole.properties().explicit_captures_len() {
            0 => WhichCaptures::None,
            _ => WhichCaptures::All,
        };
        let mut limit = PROGRAM_BYTES_FIRST;
        let program = loop {
            if limit == PROGRAM_BYTES_MAX {
                account.check_headroom("bytes of memory for large regular expressions")?;
            }
            // The compiler's states, their spare capacity, and the program.
            let _room = account.reserve(3 * limit as u64)?;
            let config = Config::new().which_captures(captures).nfa_size_limit(Some(limit));
            match Compiler::new().configure(config).build_from_hir(small.as_ref().unwrap_or(&whole)) {
                Ok(program) => break program,
                Err(_) if limit < PROGRAM_BYTES_MAX => limit *= 8,
                Err(_) => return Err(Error::too_large(expression)),
            }
        };
        // For a large program, grow the cache to the minimum that it needs instead of failing.
        let config = DFA::config().cache_capacity(cache_bytes(&program)).skip_cache_capacity_check(true);
        let states = DFA::builder().configure(config).build_from_nfa(program);
        let states = states.map_err(|_| Error::too_large(expression))?;
        let of = states.clone();
        let known: MakeCache = Box::new(move || of.create_cache());
        Ok(Automaton { alphabet, states, known: Pool::new(known) })
    }

    /// Returns whether all of `text` matches. `text` must already be translated to the expression's alphabet.
    pub fn is_match(&self, text: &str) -> bool {
        let input = Input::new(text).anchored(Anchored::Yes).earliest(true);
        let found = self.states.try_search_fwd(&mut self.known.get(), &input);
        found.expect("BUG: a search that may neither give up nor stop at a byte").is_some()
    }

    /// Returns the NFA, from which other automata can be built.
    pub fn program(&self) -> &NFA {
        self.states.get_nfa()
    }

    /// Returns the maximum size of a full DFA table for this expression. Most take a few kilobytes.
    pub fn table_bytes_max(&self) -> usize {
        (2 * cache_bytes(self.program())).min(1 << 20)
    }

    /// Returns the memory in bytes that the automaton can grow to while one thread uses it.
    pub fn memory(&self) -> usize {
        2 * self.program().memory_usage() + cache_bytes(self.program())
    }
}

/// Returns the size of a cache of DFA states. It follows the program's, so that many short expressions stay small.
fn cache_bytes(program: &NFA) -> usize {
    (32 * program.memory_usage()).clamp(32 << 10, 2 << 20)
}

//! Template expansion from capture groups, for `label_replace`.

use super::Error;
use super::automaton::Automaton;
use super::class::{is_letter_or_digit, read};
use super::parse::{self, parse};
use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::util::primitives::NonMaxUsize;
use regex_automata::{Anchored, Input};
use resources::memory::{Account, Reservation};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// An expression and a replacement template. The template syntax is that of Go's `Regexp.ExpandString`: `$1`, `${1}`,
/// `$name`, `${name}`, `$$`.
pub struct Rewrite {
    /// Tests for a match first, which is faster than locating the groups.
    automaton: Automaton,
    finder: PikeVM,
    cache: Cache,
    /// Start and end offset of each group.
    slots: Vec<Option<NonMaxUsize>>,
    template: Vec<TemplateItem>,
    _memory: Reservation,
}

enum TemplateItem {
    Text(Box<str>),
    /// Expands to the first of these groups that matched. The list is shared, because many references can use a name
    /// that many groups have.
    Groups(Arc<[usize]>),
}

/// Maximum memory for capture offsets, which are stored for every NFA state.
const SLOT_BYTES_MAX: usize = 64 << 20;

impl Rewrite {
    pub fn new(expression: &str, template: &str, account: &Account) -> Result<Rewrite, Error> {
        let mut memory = account.reserve(parse::memory(expression) + 64 * template.len() as u64)?;
        let template = split(template);
        let asked: HashSet<&str> = template.iter().filter_map(|token| token.err()).collect();
        let is_asked =
            |number: usize, name: &str| asked.contains(name) || asked.contains(&*number.to_string());
        let parsed = parse(expression, &is_asked)?;
        let mut groups: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, (number, name)) in parsed.groups.iter().enumerate() {
            groups.entry(number.to_string()).or_default().push(at);
            // `$1` always refers to the first group, even if another group is named `1`.
            if name.parse::<usize>().is_err() || name.starts_with('0') {
                groups.entry(name.to_string()).or_default().push(at);
            }
        }
        let groups: HashMap<String, Arc<[usize]>> =
            groups.into_iter().map(|(reference, groups)| (reference, groups.into())).collect();
        let part = |token: Result<&str, &str>| match token {
            Ok(text) => TemplateItem::Text(text.into()),
            Err(reference) => TemplateItem::Groups(groups.get(reference).cloned().unwrap_or_default()),
        };
        let template = template.into_iter().map(part).collect();

        let automaton = Automaton::new(parsed.hir, expression, account)?;
        let program = automaton.program();
        let slots = vec![None; 2 * parsed.groups.len()];
        let slot_bytes = program.states().len() * size_of_val(&*slots);
        if slot_bytes > SLOT_BYTES_MAX {
            return Err(Error::too_large(expression));
        }
        memory.grow((automaton.memory() + 2 * slot_bytes) as u64)?;
        let finder = PikeVM::new_from_nfa(program.clone()).map_err(|_| Error::too_large(expression))?;
        Ok(Rewrite { cache: finder.create_cache(), automaton, finder, slots, template, _memory: memory })
    }

    /// Returns the pieces of the expanded template, or `None` unless all of `value` matches.
    pub fn apply<'a>(&'a mut self, value: &'a str) -> Option<Vec<&'a str>> {
        let alphabet = self.automaton.alphabet.as_ref();
        let text = alphabet.map_or(value.into(), |alphabet| alphabet.translate(value));
        if !self.automaton.is_match(&text) {
            return None;
        }
        if self.slots.len() > 2 {
            let input = Input::new(&*text).anchored(Anchored::Yes);
            self.finder.search_slots(&mut self.cache, &input, &mut self.slots);
        }
        let place = |slot: &Option<NonMaxUsize>| {
            let at = slot.as_ref()?.get();
            if alphabet.is_none() {
                return Some(at);
            }
            // Translation preserves character positions but not byte offsets.
            let chars = text[..at].chars().count();
            Some(value.char_indices().nth(chars).map_or(value.len(), |(at, _)| at))
        };
        let places: Vec<Option<usize>> = self.slots.iter().map(place).collect();
        let group = |&group: &usize| match group {
            0 => Some(value),
            _ => Some(&value[places[2 * group]?..places[2 * group + 1]?]),
        };
        let pieces = self.template.iter().filter_map(|part| match part {
            TemplateItem::Text(text) => Some(&**text),
            TemplateItem::Groups(groups) => groups.iter().find_map(group),
        });
        Some(pieces.collect())
    }
}

/// Splits a template into literal text (`Ok`) and group references (`Err`).
pub(super) fn split(template: &str) -> Vec<Result<&str, &str>> {
    let mut tokens = Vec::new();
    let mut rest = template;
    while let Some(at) = rest.find('$') {
        let (text, after) = (&rest[..at], &rest[at + 1..]);
        let (braced, name) = after.strip_prefix('{').map_or((false, after), |name| (true, name));
        let end = name.trim_start_matches(is_letter_or_digit);
        let name = read(name, end);
        let end = if braced { end.strip_prefix('}') } else { Some(end) };
        match end {
            Some(end) if !name.is_empty() => {
                tokens.extend([Ok(text), Err(name)]);
                rest = end;
            }
            // Not a reference: both `$$` and a lone `$` produce one `$`.
            _ => {
                tokens.push(Ok(&rest[..at + 1]));
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
    }
    tokens.push(Ok(rest));
    tokens.retain(|token| *token != Ok(""));
    tokens
}

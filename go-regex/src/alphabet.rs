//! Alphabet reduction for expressions with large character classes.
//!
//! Automata read bytes, so `\pL` compiles to a program for the UTF-8 encodings of 650 character ranges, and `\pL{1000}`
//! repeats that program a thousand times, taking 15 MB. Yet the expression only tests whether a character is a letter.
//! Non-ASCII characters that the expression never distinguishes are therefore replaced by a single stand-in, both in
//! the expression and in the input. In this example two stand-ins remain: one for letters and one for everything else.

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition};
use std::borrow::Cow;
use std::collections::HashMap;

/// Minimum number of non-ASCII ranges, counting repetitions, that justifies a reduction. Few expressions have ten.
const RANGES_MIN: u64 = 1000;

/// Maximum number of steps for building an alphabet. An expression that needs more is left unchanged.
const STEPS_MAX: usize = 1 << 24;

const FIRST: char = '\u{80}';

/// A mapping from non-ASCII characters to their stand-ins.
pub struct Alphabet {
    /// The first character and the stand-in of each run of equivalent characters, in ascending order.
    runs: Vec<(char, char)>,
}

impl Alphabet {
    /// Returns a reduced alphabet and the expression rewritten for it, or `None` if that is unnecessary or too costly.
    pub fn shrink(hir: &Hir) -> Option<(Alphabet, Hir)> {
        if ranges(hir) < RANGES_MIN {
            return None;
        }
        let mut sets = Vec::new();
        collect(hir, &mut sets);
        sets.sort_unstable_by(|a, b| a.ranges().cmp(b.ranges()));
        sets.dedup();

        let ranges = || sets.iter().flat_map(|set| set.iter());
        let mut starts: Vec<char> = ranges().map(|range| range.start().max(FIRST)).collect();
        starts.extend(ranges().filter_map(|range| after(range.end())).map(|c| c.max(FIRST)));
        starts.push(FIRST);
        starts.sort_unstable();
        starts.dedup();
        if starts.len().checked_mul(sets.len())? > STEPS_MAX {
            return None;
        }

        // Partition refinement: each set splits the equivalence classes that it covers only partly.
        let mut classes = vec![0; starts.len()];
        let mut count = 1;
        for set in &sets {
            let mut split = HashMap::new();
            for run in runs_of(set, &starts) {
                let class = split.entry(classes[run]).or_insert_with(|| {
                    count += 1;
                    count - 1
                });
                classes[run] = *class;
            }
        }
        let mut stand_ins = HashMap::new();
        let mut next = Some(FIRST);
        let mut runs = Vec::with_capacity(starts.len());
        for (&start, class) in starts.iter().zip(classes) {
            let stand_in = match stand_ins.get(&class) {
                Some(&stand_in) => stand_in,
                None => {
                    let stand_in = next?;
                    next = after(stand_in);
                    stand_ins.insert(class, stand_in);
                    stand_in
                }
            };
            runs.push((start, stand_in));
        }

        let translate = |set: &ClassUnicode| {
            let ascii = set.iter().filter(|range| range.start() < FIRST);
            let ascii = ascii.map(|range| ClassUnicodeRange::new(range.start(), range.end().min('\x7f')));
            let above = runs_of(set, &starts).map(|run| ClassUnicodeRange::new(runs[run].1, runs[run].1));
            ClassUnicode::new(ascii.chain(above))
        };
        let translated: Vec<ClassUnicode> = sets.iter().map(translate).collect();
        let set = |set: &ClassUnicode| {
            let at = sets.binary_search_by(|other| other.ranges().cmp(set.ranges()));
            translated[at.expect("BUG: a set that was not collected")].clone()
        };
        let hir = rebuild(hir, &set);
        Some((Alphabet { runs }, hir))
    }

    /// Replaces each non-ASCII character with its stand-in. The number of characters is unchanged.
    pub fn translate<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            return text.into();
        }
        let stand_in = |c: char| match self.runs.partition_point(|run| run.0 <= c) {
            0 => c,
            next => self.runs[next - 1].1,
        };
        text.chars().map(stand_in).collect::<String>().into()
    }
}

/// Returns the next character, skipping surrogates.
fn after(c: char) -> Option<char> {
    (c..=char::MAX).nth(1)
}

/// Returns the indexes of the runs in `set`. A run is never partly in a set.
fn runs_of<'a>(set: &'a ClassUnicode, starts: &'a [char]) -> impl Iterator<Item = usize> + 'a {
    set.iter().flat_map(|range| {
        let from = starts.partition_point(|&start| start < range.start());
        let to = starts.partition_point(|&start| start <= range.end());
        from..to
    })
}

fn ranges(hir: &Hir) -> u64 {
    match hir.kind() {
        HirKind::Class(Class::Unicode(set)) => set.iter().filter(|range| range.end() >= FIRST).count() as u64,
        HirKind::Capture(group) => ranges(&group.sub),
        HirKind::Repetition(part) => {
            ranges(&part.sub).saturating_mul(part.max.unwrap_or(part.min).max(1).into())
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(ranges).fold(0, u64::saturating_add)
        }
        _ => 0,
    }
}

/// Collects all character classes. Each non-ASCII literal character counts as a class of its own.
fn collect(hir: &Hir, sets: &mut Vec<ClassUnicode>) {
    match hir.kind() {
        HirKind::Class(Class::Unicode(set)) => sets.push(set.clone()),
        HirKind::Literal(text) => {
            let above = text_of(&text.0).chars().filter(|c| *c >= FIRST);
            sets.extend(above.map(one));
        }
        HirKind::Capture(group) => collect(&group.sub, sets),
        HirKind::Repetition(part) => collect(&part.sub, sets),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().for_each(|part| collect(part, sets));
        }
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => {}
    }
}

/// Returns the expression with every character class mapped through `set`.
fn rebuild(hir: &Hir, set: &dyn Fn(&ClassUnicode) -> ClassUnicode) -> Hir {
    let all = |parts: &[Hir]| parts.iter().map(|part| rebuild(part, set)).collect();
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => Hir::class(Class::Unicode(set(class))),
        HirKind::Literal(text) => Hir::concat(
            text_of(&text.0)
                .chars()
                .map(|c| if c < FIRST { one(c) } else { set(&one(c)) })
                .map(|set| Hir::class(Class::Unicode(set)))
                .collect(),
        ),
        HirKind::Capture(Capture { index, name, sub }) => {
            Hir::capture(Capture { index: *index, name: name.clone(), sub: Box::new(rebuild(sub, set)) })
        }
        &HirKind::Repetition(Repetition { min, max, greedy, ref sub }) => {
            Hir::repetition(Repetition { min, max, greedy, sub: Box::new(rebuild(sub, set)) })
        }
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => hir.clone(),
    }
}

fn one(c: char) -> ClassUnicode {
    ClassUnicode::new([ClassUnicodeRange::new(c, c)])
}

fn text_of(literal: &[u8]) -> &str {
    std::str::from_utf8(literal).expect("BUG: literal text is made of characters")
}

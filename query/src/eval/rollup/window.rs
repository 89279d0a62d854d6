//! The totals of pieces in a sliding window.

use super::amount::Amount;
use super::pieces::Piece;
use model::rollup::{Field, PREDECESSOR_MS};

/// A window that moves forward over pieces, in amortized constant time per piece.
///
/// The pieces that lie wholly inside are `from..to`. The total of `middle..to` is kept as pieces enter. For each earlier
/// piece, `suffixes` has the total up to `middle`, so that nothing is ever subtracted.
pub(super) struct Window<'a> {
    pieces: &'a [Piece],
    field: Field,
    /// Whether samples are known only within [`PREDECESSOR_MS`] of a window.
    is_bounded: bool,
    from: usize,
    middle: usize,
    to: usize,
    /// In reverse order: the last element is that of `from`.
    suffixes: Vec<Option<Amount>>,
    entered: Option<Amount>,
    /// Whether the last window had only a part of an interval.
    pub has_cut: bool,
}

impl<'a> Window<'a> {
    pub fn new(pieces: &'a [Piece], field: Field, is_bounded: bool) -> Window<'a> {
        Window {
            pieces,
            field,
            is_bounded,
            from: 0,
            middle: 0,
            to: 0,
            suffixes: Vec::new(),
            entered: None,
            has_cut: false,
        }
    }

    /// Returns whether a piece ends at the `end` of the last window.
    pub fn is_at_end(&self, end: i64) -> bool {
        self.to.checked_sub(1).is_some_and(|last| self.pieces[last].end == end)
    }

    /// Returns the total of `(start, end]`. Neither may be less than in the previous call.
    #[inline]
    pub fn slide_to(&mut self, start: i64, end: i64) -> Option<Amount> {
        let Window { pieces, field, is_bounded, .. } = *self;
        let entering = self.to;
        while pieces.get(self.from).is_some_and(|piece| piece.after < start) {
            self.from += 1;
        }
        while pieces.get(self.to).is_some_and(|piece| piece.end <= end) {
            self.to += 1;
        }
        if self.from >= entering {
            self.middle = self.from;
            self.entered = None;
        }
        if self.from > self.middle {
            self.middle = self.to;
            self.entered = None;
            self.suffixes.clear();
            let mut total = None;
            for piece in pieces[self.from..self.to].iter().rev() {
                Amount::merge(&mut total, Some(&piece.amount), field);
                self.suffixes.push(total.clone());
            }
        }
        for piece in pieces.get(entering.max(self.middle)..self.to).unwrap_or_default() {
            Amount::merge(&mut self.entered, Some(&piece.amount), field);
        }
        self.suffixes.truncate(self.middle - self.from);
        let mut total = self.entered.clone();
        Amount::merge(&mut total, self.suffixes.last().and_then(Option::as_ref), field);

        // If the window lies inside one piece, `to` is that piece, and is less than `from`.
        let first = self.from.checked_sub(1).map(|before| &pieces[before]).filter(|piece| piece.end > start);
        let last = pieces.get(self.to).filter(|piece| self.to >= self.from && piece.after < end);
        // A step must not depend on the samples that are read only for other steps.
        let is_seen = |piece: &&Piece| {
            let is_near = |since| start - since < PREDECESSOR_MS && piece.end - end <= PREDECESSOR_MS;
            !is_bounded || piece.since.is_none_or(is_near)
        };
        self.has_cut = false;
        for piece in first.into_iter().chain(last).filter(is_seen) {
            self.has_cut |= piece.since.is_none();
            Amount::merge(&mut total, Some(&piece.cut(start, end, field).amount), field);
        }
        total
    }
}

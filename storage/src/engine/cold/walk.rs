//! Reads a block series by series, beside the same series of other blocks.

use crate::Result;
use crate::block::{self, Reader};
use crate::engine::blocks::compact::{Input, Merge, merge_slice};
use model::{Labels, Samples};
use std::sync::Arc;

/// Callback that gets a slice of a series: its labels, its rows in the block, and its rows in the others. Returns whether
/// to go on.
type Visit<'a> = &'a mut dyn FnMut(&Labels, &Samples, &Samples) -> Result<bool>;

/// Passes all rows of `own` to `visit`.
pub(super) fn walk(mut own: Input<'_>, others: &[Arc<Reader>], visit: Visit<'_>) -> Result<Merge> {
    let span = own.block.meta().span;
    let mut others = others.iter().map(Input::new).collect::<Result<Vec<_>>>()?;
    let mut in_own = Samples::default();
    let mut in_others = Samples::default();

    while let Some(labels) = own.next_labels.clone() {
        let mut holding = Vec::new();
        for input in &mut others {
            while input.next_labels.as_ref().is_some_and(|next| block::order(next, &labels).is_lt()) {
                input.advance()?;
            }
            if input.next_labels.as_ref() == Some(&labels) {
                holding.push(input);
            }
        }

        let mut slices = block::Slices::default();
        own.measure(span, &mut slices)?;
        for input in &mut holding {
            input.measure(span, &mut slices)?;
        }

        for slice in slices.split(span) {
            merge_slice(&mut [&mut own], slice, &mut in_own)?;
            merge_slice(&mut holding, slice, &mut in_others)?;
            if !visit(&labels, &in_own, &in_others)? {
                return Ok(Merge::Cancelled);
            }
        }
        own.advance()?;
    }
    Ok(Merge::Finished)
}

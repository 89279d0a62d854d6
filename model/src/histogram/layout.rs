//! Bucket boundaries.

use super::bounds::exponential;
use std::sync::Arc;

/// The bucket boundaries of a histogram. A bucket excludes its lower bound and includes its upper bound.
#[derive(Clone, Debug, PartialEq)]
pub enum Layout {
    /// Bucket `i` has the upper bound 2^(i / 2^schema), so incrementing the schema splits every bucket in two.
    Exponential(i32),
    /// Bucket `i` has the upper bound `bounds[i]`. One more bucket extends to +Inf.
    Custom(Arc<[f64]>),
}

impl Layout {
    /// Returns the upper bound of bucket `index`.
    pub fn upper(&self, index: i32) -> f64 {
        match self {
            Layout::Exponential(schema) => exponential(index, *schema),
            Layout::Custom(bounds) => match usize::try_from(index) {
                Err(_) => f64::NEG_INFINITY,
                Ok(index) => bounds.get(index).copied().unwrap_or(f64::INFINITY),
            },
        }
    }

    /// Returns the lower bound of bucket `index`.
    pub fn lower(&self, index: i32) -> f64 {
        self.upper(index.saturating_sub(1))
    }

    pub fn is_custom(&self) -> bool {
        matches!(self, Layout::Custom(_))
    }

    /// Returns the finest layout that both can be converted to by merging buckets. Returns `None` if one is exponential
    /// and the other custom.
    pub fn common(&self, other: &Layout) -> Option<Layout> {
        match (self, other) {
            (Layout::Exponential(a), Layout::Exponential(b)) => Some(Layout::Exponential(*a.min(b))),
            (Layout::Custom(a), Layout::Custom(b)) if a == b => Some(self.clone()),
            (Layout::Custom(a), Layout::Custom(b)) => {
                Some(Layout::Custom(a.iter().filter(|bound| b.contains(bound)).copied().collect()))
            }
            _ => None,
        }
    }

    /// Returns the index of the bucket in the coarser layout `to` that contains bucket `index`.
    pub(super) fn bucket_in(&self, index: i32, to: &Layout) -> i32 {
        match (self, to) {
            (Layout::Exponential(from), Layout::Exponential(to)) => {
                let by = from.saturating_sub(*to).clamp(0, 31);
                ((index.saturating_sub(1)) >> by) + 1
            }
            (_, Layout::Custom(bounds)) => {
                let upper = self.upper(index);
                bounds.partition_point(|bound| *bound < upper) as i32
            }
            (Layout::Custom(_), Layout::Exponential(_)) => index,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_bounds_end_at_infinity() {
        let layout = Layout::Custom([5.0, 10.0].into());
        let bounds: Vec<f64> = (-1..3).map(|index| layout.upper(index)).collect();
        assert_eq!(bounds, [f64::NEG_INFINITY, 5.0, 10.0, f64::INFINITY]);
    }

    #[test]
    fn what_two_layouts_share() {
        let custom = |bounds: &[f64]| Layout::Custom(bounds.into());
        assert_eq!(custom(&[1.0, 2.0, 3.0]).common(&custom(&[2.0, 4.0])), Some(custom(&[2.0])));
        assert_eq!(Layout::Exponential(3).common(&Layout::Exponential(1)), Some(Layout::Exponential(1)));
        assert_eq!(Layout::Exponential(3).common(&custom(&[])), None);
        let moved: Vec<i32> =
            (0..4).map(|i| custom(&[1.0, 2.0, 3.0]).bucket_in(i, &custom(&[2.0]))).collect();
        assert_eq!(moved, [0, 0, 1, 1]);
    }
}

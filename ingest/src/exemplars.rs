//! Exemplar validation. An invalid exemplar is dropped and never causes its sample to be rejected.

use crate::{Limits, series};
use model::{Exemplar, Labels};

/// Maximum total number of characters in an exemplar's label names and values, as in OpenMetrics and Prometheus.
pub(crate) const CHARACTERS_MAX: usize = 128;

/// Builds an exemplar's labels from pairs in any order. Returns `None` if they are invalid or too long.
pub(crate) fn labels<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Option<Labels> {
    let (mut left, mut found) = (CHARACTERS_MAX, Vec::new());
    for (name, value) in pairs {
        // Check the byte length first (at most 4 per character): many exemplars may refer to one huge symbol.
        (name.len().max(value.len()) <= 4 * CHARACTERS_MAX).then_some(())?;
        let (name, value) = (std::str::from_utf8(name).ok()?, std::str::from_utf8(value).ok()?);
        left = left.checked_sub(name.chars().count() + value.chars().count())?;
        // Rejecting empty names also bounds the loop, because every pair then reduces `left`.
        (!name.is_empty()).then_some(())?;
        found.push((name, value));
    }
    Labels::from_pairs(found).ok()
}

/// Sets the series of `exemplars[first..]` to the label bytes `raw`. Drops those exemplars if `raw` is invalid.
#[cold]
pub(crate) fn set_series(exemplars: &mut Vec<Exemplar>, first: usize, raw: &[u8], limits: &Limits) {
    match series::check(raw, &mut Vec::new(), limits) {
        Ok(rewritten) => {
            let series = Labels::from_canonical(rewritten.unwrap_or(raw));
            exemplars.iter_mut().skip(first).for_each(|one| one.series = series.clone());
        }
        Err(_) => exemplars.truncate(first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::time::{ClockId, clock_gettime};

    #[test]
    fn labels_of_an_exemplar_have_128_characters_at_most() {
        let of = |value: &str| labels([(&b"id"[..], value.as_bytes())]);
        assert_eq!(of(&"é".repeat(126)).unwrap().get("id").unwrap().chars().count(), 126);
        assert!(of(&"é".repeat(127)).is_none());
        assert!(labels([(&b"id"[..], &b"\xff"[..])]).is_none() && labels([(&b""[..], &b""[..])]).is_none());
        assert!(labels([]).unwrap().is_empty(), "they may have none");
        let giant = vec![b'x'; 16 << 20];
        let cpu_seconds = || clock_gettime(ClockId::ThreadCPUTime).tv_sec;
        let start = cpu_seconds();
        assert!((0..100_000).all(|_| labels([(&b"id"[..], &giant[..])]).is_none()));
        assert!(cpu_seconds() - start < 60, "a giant symbol is read for each exemplar that names it");
    }
}

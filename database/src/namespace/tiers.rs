//! The `downsample` setting.

use super::config::{OFF, or_off};
use common::setting::{Retention, Setting};
use model::downsample::{Resolution, TIMES, Tier};
use model::{Batch, TimeRange};

/// Parses tiers such as `5m:1y,1h:5y`. The error is a message for the user.
pub(crate) fn parse(text: &str) -> Result<Vec<Tier>, String> {
    let tier = |text: &str| {
        let parts = text.split_once(':').map(|(ms, kept)| (ms.trim(), Retention::parse(kept.trim())));
        let Some((length, Some(retention))) = parts else {
            return Err(format!(
                "`{text}` is not a resolution with its retention, such as 5m:1y or 1h:forever"
            ));
        };
        let Some(resolution) = common::time::parse_duration_ms(length).and_then(Resolution::from_ms) else {
            let all: Vec<String> = Resolution::all().map(|resolution| resolution.to_string()).collect();
            return Err(format!(
                "`{length}` is not a resolution; give one of {}, and then its retention",
                all.join(", ")
            ));
        };
        Ok(Tier {
            resolution,
            retention_ms: if let Retention::Millis(ms) = retention { ms } else { i64::MAX },
        })
    };
    let texts = text.split(',').map(str::trim).filter(|one| ![OFF, ""].contains(one));
    let mut tiers = texts.map(tier).collect::<Result<Vec<_>, _>>()?;
    tiers.sort_by_key(|tier| tier.resolution);
    for [fine, coarse] in tiers.array_windows() {
        let (a, b) = (fine.resolution, coarse.resolution);
        if a == b || b.ms() % a.ms() != 0 {
            return Err(format!(
                "{b} cannot be made from {a}; each resolution must be a multiple of the previous one"
            ));
        }
        if coarse.retention_ms < fine.retention_ms {
            return Err(format!("{b} would expire before the finer {a}; keep it at least as long"));
        }
    }
    Ok(tiers)
}

pub(crate) fn print_retention(ms: i64) -> String {
    if ms == i64::MAX { Retention::Forever } else { Retention::Millis(ms) }.print()
}

pub(super) fn print(tiers: &[Tier]) -> String {
    let print = |tier: &Tier| format!("{}:{}", tier.resolution, print_retention(tier.retention_ms));
    or_off(&tiers.iter().map(print).reduce(|all, tier| format!("{all},{tier}")))
}

/// Fails if summaries would expire before the samples that they are to replace.
pub(crate) fn check(tiers: &[Tier], retention_ms: Option<i64>) -> Result<(), String> {
    let samples_ms = retention_ms.unwrap_or(i64::MAX);
    match tiers.first().filter(|tier| tier.retention_ms < samples_ms) {
        Some(Tier { resolution, retention_ms }) => Err(format!(
            "`downsample` keeps {resolution} for {}, but `retention` keeps samples for longer ({}); set a shorter `retention`, or keep the summaries longer",
            print_retention(*retention_ms),
            print_retention(samples_ms),
        )),
        None => Ok(()),
    }
}

/// Fails if `after` adds a tier, and also expires the summaries that it would be made from.
pub(crate) fn check_change(before: &[Tier], after: &[Tier]) -> Result<(), String> {
    for new in after.iter().map(|tier| tier.resolution) {
        let source = before.iter().rfind(|old| new.ms() % old.resolution.ms() == 0);
        if let Some(old) = source.filter(|old| old.resolution != new && !keeps(after, old)) {
            let old = old.resolution;
            return Err(format!(
                "the history of {new} must be made from {old}, which this change would expire; add {new} first, and then shorten or remove {old}"
            ));
        }
    }
    Ok(())
}

/// Returns whether `tiers` keep all summaries that `old` keeps.
fn keeps(tiers: &[Tier], old: &Tier) -> bool {
    tiers.iter().any(|new| new.resolution == old.resolution && new.retention_ms >= old.retention_ms)
}

/// Returns whether the tiers `to` expire summaries that `from` keeps.
pub(crate) fn is_shorter(from: &[Tier], to: &[Tier]) -> bool {
    !from.iter().all(|old| keeps(to, old))
}

/// Returns whether the tiers `to` lack a resolution of `from`, and keep a coarser one that is made from it.
pub(crate) fn removes_source(from: &[Tier], to: &[Tier]) -> bool {
    let is_removed = |old: &Tier| to.iter().all(|new| new.resolution != old.resolution);
    from.iter().any(|old| is_removed(old) && to.iter().any(|new| new.resolution > old.resolution))
}

/// Fails unless all rows of `batch` belong to summaries of the namespace's resolutions, and of times up to `now_ms`.
pub(crate) fn check_imported(tiers: &[Tier], batch: &Batch, now_ms: i64) -> Result<(), String> {
    let past = TimeRange::new(TIMES.min.0, now_ms);
    let accepted: Vec<TimeRange> = tiers.iter().flat_map(|tier| tier.resolution.exact_rows(past)).collect();
    let mut rows = batch.timestamps.iter().copied().chain(batch.histograms.iter().map(|row| row.timestamp));
    let Some(row) = rows.find(|row| !accepted.iter().any(|range| range.contains(*row))) else {
        return Ok(());
    };
    Err(match Resolution::of_row(row).filter(|found| tiers.iter().all(|tier| tier.resolution != *found)) {
        Some(resolution) => format!(
            "the import has summaries of {resolution}, which the namespace does not keep; give it the `downsample` of the exported namespace, or remove the field `summaries` to import only the first and last sample of each interval"
        ),
        None => "the import has summaries of the future; check the clock of this node".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::downsample::DAY_MS;

    fn tiers(text: &str) -> Vec<Tier> {
        parse(text).unwrap()
    }

    fn normalize(text: &str) -> Result<String, String> {
        Ok(print(&parse(text)?))
    }

    #[test]
    fn tiers_have_a_normal_form_and_a_setting_without_effect_is_refused() {
        assert_eq!(normalize("60m:forever, 300s:365d").as_deref(), Ok("5m:1y,1h:forever"));
        assert_eq!(normalize("").as_deref(), Ok(OFF));
        for (text, words) in [
            ("5m", "such as 5m:1y"),
            ("30d:1h", "give one of 1m, 5m,"),
            ("5m:1y,5m:2y", "multiple"),
            ("10m:1y,15m:2y", "multiple"),
            ("5m:2y,1h:1y", "at least as long"),
        ] {
            assert!(normalize(text).unwrap_err().contains(words), "{text}");
        }
        assert_eq!(check(&tiers("5m:1y"), Some(1 << 31)), Ok(()));
        assert!(check(&tiers("5m:1y"), None).unwrap_err().contains("set a shorter `retention`"));
    }

    #[test]
    fn removing_or_shortening_a_tier_is_shorter() {
        assert!(
            ["5m:1y", "5m:1y,1h:4y", "10m:1y,1h:5y", OFF]
                .iter()
                .all(|to| is_shorter(&tiers("5m:1y,1h:5y"), &tiers(to)))
        );
        assert!(
            !is_shorter(&tiers("1h:5y"), &tiers("5m:1y,1h:forever"))
                && !is_shorter(&tiers(OFF), &tiers("1h:1y"))
        );
    }

    #[test]
    fn a_tier_cannot_be_added_together_with_the_expiry_of_its_source() {
        let change = |to: &str| check_change(&tiers("5m:1y,1h:5y"), &tiers(to));
        for to in ["10m:1y,1h:5y", "5m:1y,1d:5y", "5m:1y,1h:2y,1d:5y"] {
            assert!(change(to).unwrap_err().contains("which this change would expire"), "{to}");
        }
        for to in [OFF, "1h:2y", "1m:1y", "5m:90d,1h:5y,1d:forever"] {
            assert_eq!(change(to), Ok(()), "{to}");
        }
    }

    #[test]
    fn only_a_finer_tier_is_a_source() {
        assert!(removes_source(&tiers("5m:1y,1h:5y"), &tiers("1h:5y")));
        assert!(
            ["5m:1y", "5m:1d,1h:5y", OFF].iter().all(|to| !removes_source(&tiers("5m:1y,1h:5y"), &tiers(to)))
        );
    }

    #[test]
    fn imported_summaries_must_be_of_a_tier_and_of_the_past() {
        let check = |text: &str, time: i64| {
            let row = Resolution::DAY.exact_rows(TimeRange::new(time, time))[0].min.0;
            check_imported(&tiers(text), &Batch { timestamps: vec![row], ..Batch::default() }, 9 * DAY_MS)
        };
        assert_eq!(check("1h:1y,1d:1y", 8 * DAY_MS), Ok(()));
        assert!(check("1d:1y", 10 * DAY_MS).unwrap_err().contains("future"));
        assert!(
            [OFF, "1h:1y"].iter().all(|text| check(text, DAY_MS).unwrap_err().contains("summaries of 1d"))
        );
    }
}

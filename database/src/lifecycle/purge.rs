//! Reports and deletes the samples that the retention hides.

use super::retention::shorter_than_storage;
use super::{Retention, rules};
use crate::Error;
use crate::namespace::retention::Rule;
use common::setting::Setting;
use common::time::print_rfc3339;
use model::Deletion;
use storage::Amount;

impl Retention {
    /// Deletes the expired samples without waiting for the grace period, and returns their amount on this node.
    pub async fn purge(
        &self,
        api::PurgeRequest { dry_run, trust_clock }: api::PurgeRequest,
    ) -> Result<api::Amount, Error> {
        let clock = self.env.clock();
        if !dry_run && shorter_than_storage(&self.catalog.snapshot()).next().is_some() {
            // The deletions reach all nodes, so this one must know of a retention that was raised again.
            self.env.cluster.catch_up().await?;
        }
        let snapshot = self.catalog.snapshot();
        let mut expiries = self.expiries_now(shorter_than_storage(&snapshot));
        if dry_run && trust_clock && clock.doubt().is_some() {
            // Nothing is hidden while the clock is distrusted, so count what would expire once it is confirmed.
            let mut all = expiries;
            let end = |retention_ms| clock.now().0.saturating_sub(retention_ms);
            all.extend(
                snapshot
                    .view
                    .retention_ms()
                    .map(|ms| Deletion::expiry(vec![vec![model::namespace::any()]], end(ms))),
            );
            return Ok(describe(self.env.with_engine(move |engine| engine.amount_expired(&[], &all)).await?));
        }
        if trust_clock && !dry_run {
            clock.confirm();
        }
        if let Some(doubt) = clock.doubt() {
            return Err(Error::Conflict(format!(
                "{doubt}, so it is uncertain which samples have expired; correct the clock, or confirm it with `--trust-clock`"
            )));
        }
        expiries.extend(self.purge_downsampled(dry_run).await?);
        let counted = expiries.clone();
        let (whole, finer) = self
            .env
            .with_engine(move |engine| {
                let finer = engine.amount_expired(&[], &counted)?;
                Ok((if dry_run { engine.hidden() } else { engine.purge()? }, finer))
            })
            .await?;
        let amount = Amount {
            samples: whole.samples + finer.samples,
            bytes: whole.bytes + finer.bytes,
            oldest: whole.oldest.into_iter().chain(finer.oldest).min(),
        };
        if !dry_run {
            let by_size = self.size_expiry();
            // The purge of another node may have deleted the samples, which still take space here.
            if !expiries.is_empty() || by_size.is_some() {
                let by_time = expiries.into_iter().filter(|_| finer.samples > 0);
                self.expire(by_time.chain(by_size).collect()).await?;
                self.env.with_engine(|engine| engine.clean(&mut || true)).await?;
            }
            let Amount { samples, bytes, .. } = amount;
            tracing::info!(samples, bytes, "purged expired samples on request");
        }
        Ok(describe(amount))
    }

    fn expiries_now<'a>(&self, rules: impl IntoIterator<Item = (&'a str, Rule)>) -> Vec<Deletion> {
        let now = self.env.clock().now().0;
        rules::expiries(rules, |_, retention_ms| Some(now.saturating_sub(retention_ms)))
    }

    /// Returns how much of this node's data the rules `after` would hide that the rules `before` do not, and the grace
    /// period before its deletion.
    pub(crate) async fn hidden_by(&self, before: Vec<(&str, Rule)>, after: Vec<(&str, Rule)>) -> api::Hidden {
        let is_whole = !self.catalog.snapshot().has_several()
            && before.iter().chain(&after).all(|(_, rule)| rule.selector.is_empty());
        let retention_ms = after.first().map(|(_, rule)| rule.retention_ms);
        let (before, after) = (self.expiries_now(before), self.expiries_now(after));
        let count = move |engine: &storage::Engine| match is_whole {
            true => Ok(engine.hidden_by(retention_ms)),
            false => engine.amount_expired(&before, &after),
        };
        let hidden = self.env.with_engine(count).await;
        api::Hidden {
            amount: describe(hidden.unwrap_or_default()),
            removed_after: self.env.settings().retention_grace.print(),
            is_downsampled: false,
        }
    }
}

fn describe(Amount { samples, bytes, oldest }: Amount) -> api::Amount {
    api::Amount { samples, bytes, oldest: oldest.map(|oldest| print_rfc3339(oldest.0)) }
}

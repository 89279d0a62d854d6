//! Reports and deletes the samples that the retention hides.

use crate::{Database, Error, namespaces};
use cluster::view::Namespace;
use common::setting::Setting;
use common::time::print_rfc3339;
use storage::Amount;

impl Database {
    /// Deletes this node's expired samples without waiting for the grace period, and returns their amount.
    pub async fn purge(
        &self,
        api::PurgeRequest { dry_run, trust_clock }: api::PurgeRequest,
    ) -> Result<api::Amount, Error> {
        let clock = self.engine.clock();
        if dry_run && trust_clock && clock.doubt().is_some() {
            // Nothing is hidden while the clock is distrusted, so count what would expire once it is confirmed.
            return Ok(self.hidden_by(&self.default_namespace()).await.amount);
        }
        if trust_clock && !dry_run {
            clock.confirm();
        }
        if let Some(doubt) = clock.doubt() {
            return Err(Error::Conflict(format!(
                "{doubt}, so it is uncertain which samples have expired; correct the clock, or confirm it with `--trust-clock`"
            )));
        }
        let amount = self
            .with_engine(move |engine| if dry_run { Ok(engine.hidden()) } else { engine.purge() })
            .await?;
        if !dry_run {
            let Amount { samples, bytes, .. } = amount;
            tracing::info!(samples, bytes, "purged expired samples on request");
        }
        Ok(describe(amount))
    }

    /// Returns how much of this node's data the retention of `namespace` would hide, and the grace period before deletion.
    pub(crate) async fn hidden_by(&self, namespace: &Namespace) -> api::Hidden {
        let retention_ms = namespaces::retention_ms(namespace);
        let hidden = self.with_engine(move |engine| Ok(engine.hidden_by(retention_ms))).await;
        api::Hidden {
            amount: describe(hidden.unwrap_or_default()),
            removed_after: self.settings().retention_grace.print(),
        }
    }
}

fn describe(Amount { samples, bytes, oldest }: Amount) -> api::Amount {
    api::Amount { samples, bytes, oldest: oldest.map(|oldest| print_rfc3339(oldest.0)) }
}

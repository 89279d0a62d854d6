//! Deletion of series.

use crate::{Database, Error, Reader, Scan, Scope};
use model::{Deletion, Matcher, Samples, TimeRange};

impl Reader {
    /// Counts the series and samples that [`Database::delete`] would delete.
    pub fn count_deletion(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<api::Matched, Error> {
        narrow(self.scope(), selectors)?;
        let mut scan = Scan::new(selectors, range, usize::MAX, None);
        let (mut found, mut samples) = (api::Matched { series: 0, samples: 0 }, Samples::default());
        while scan.next(self, &mut samples)?.is_some() {
            found.series += 1;
            found.samples += (samples.timestamps.len() + samples.histograms.len()) as u64;
        }
        self.forget_reads();
        Ok(found)
    }
}

impl Database {
    /// Deletes the existing samples of the matching series on all nodes. Returns the addresses of the live nodes that
    /// have not applied the deletion yet.
    pub async fn delete(
        &self,
        command_id: Option<&[u8]>,
        scope: &Scope,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<String>, Error> {
        let selectors = narrow(scope, selectors)?;
        self.resolve(&scope.namespace).await?;
        let late = self.cluster.delete(command_id, selectors, range).await?;
        // Do not log the selectors: the series may be being deleted because a label contains a secret.
        tracing::info!(namespace = &*scope.namespace, start = %range.min, end = %range.max, "deleted series on request");
        Ok(late)
    }

    /// Reclaims the disk space of deleted samples on this node now. Returns whether the selectors have also left the
    /// Raft log, which keeps them until every node has applied the deletion.
    pub async fn clean_tombstones(&self) -> Result<bool, Error> {
        self.with_engine(|engine| engine.clean(&mut || true)).await?;
        Ok(self.cluster.await_deletions_erased().await)
    }
}

/// Restricts `selectors` to the scope, and checks that they fit into one deletion.
fn narrow(scope: &Scope, selectors: &[Vec<Matcher>]) -> Result<Vec<Vec<Matcher>>, Error> {
    crate::tenant::check_single(&scope.namespace)?;
    let confine = |selector: &Vec<Matcher>| model::namespace::confine(&scope.namespace, selector);
    let (selectors, max): (Vec<_>, _) =
        (scope.narrow(selectors)?.iter().map(confine).collect(), Deletion::MATCHERS_MAX);
    if selectors.iter().map(Vec::len).sum::<usize>() > max {
        return Err(Error::Invalid(format!(
            "a deletion may have at most {max} matchers; split it into several requests"
        )));
    }
    Ok(selectors)
}

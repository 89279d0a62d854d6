//! Performs the steps that sum OTLP's delta points. [`ingest::otlp::deltas`] explains them.

use crate::tenant::Resolved;
use crate::write::block_if;
use crate::{Consistency, Database, Deadline, Error, Reader, Scope};
use ingest::otlp::deltas::{Deltas, Target};
use ingest::store::Decoded;
use ingest::{Counted, Problems, Stored};
use model::{Batch, Busy, SeriesKey, Source};
use std::sync::Arc;

const MAJORITY: Option<Consistency> = Some(Consistency::Majority);

impl Database {
    /// Adds the delta `points` to the totals of their series, and stores the totals with [`Database::write`].
    pub async fn write_deltas(self: &Arc<Self>, scope: &Scope, mut points: Batch) -> Result<Stored, Error> {
        let namespace = self.resolve_for_write(scope).await?;
        let (key, mut problems) = (self.cluster.sink(None).key(), Problems::default());
        let limits = ingest::Limits { account: scope.account.clone(), ..self.settings().ingest };
        let dropped = block_if(true, || self.drop_by_rules(&namespace, scope, &mut points, key, &limits))?;
        if points.series.is_empty() {
            return Ok(Stored { written: dropped, ..Stored::nothing() });
        }
        let mut deltas = block_if(true, || Deltas::new(points, &scope.labels, key, &limits, &mut problems))?;
        problems.extend(self.write_helper_series(&namespace, scope, &deltas, Target::Points).await?);

        let sum = move |reader: &Reader| {
            let selections = deltas.selections(reader.account());
            let selections = selections.map_err(|error| Error::Invalid(error.to_string()))?;
            // Every point counts, so this bypasses the scope's labels and deduplication.
            let sets = reader.raw().select_all(&selections)?;
            reader.forget_reads();
            deltas.sum(&sets, reader.account())?;
            Ok::<_, Error>(deltas)
        };
        let deadline = Some(Deadline::after(self.settings().write_timeout));
        let deltas = self.query(Scope { consistency: MAJORITY, deadline, ..scope.clone() }, sum).await?;

        problems.extend(self.write_helper_series(&namespace, scope, &deltas, Target::Totals).await?);
        let fill = |batch: &mut Batch, key, limits: &ingest::Limits| {
            deltas.fill(Target::Series, batch, key, limits).map(|()| Decoded::default())
        };
        let mut stored =
            self.write_admitted(&namespace, scope, &mut Arc::default(), None, true, fill).await?;
        stored.add(Stored { written: dropped, problems, ..Stored::nothing() });
        Ok(stored)
    }

    /// Removes the series that relabelling drops, so that they get no helper series.
    fn drop_by_rules(
        &self,
        namespace: &Resolved,
        scope: &Scope,
        points: &mut Batch,
        key: SeriesKey,
        limits: &ingest::Limits,
    ) -> Result<Counted, Error> {
        let rules = self.write_rules(namespace)?;
        let Some(relabeler) = rules.as_ref().and_then(|rules| rules.relabeler.as_ref()) else {
            return Ok(Counted::default());
        };
        ingest::add_labels(points, &scope.labels, key, limits)?;
        let dropped = relabeler.filter(points, key, limits, self.engine.clock().running_ms())?;
        self.resources.metrics.skipped(dropped.samples + dropped.histograms, 0);
        Ok(dropped)
    }

    /// Stores helper series on a majority. They are not a sender's series, so nothing may change their labels.
    async fn write_helper_series(
        &self,
        namespace: &Resolved,
        scope: &Scope,
        deltas: &Deltas,
        target: Target,
    ) -> Result<Problems, Error> {
        let (settings, sink) =
            (self.settings(), self.cluster.sink_of(&namespace.settings, namespace.horizon(), MAJORITY));
        let limits = ingest::Limits { account: scope.account.nested(), ..settings.ingest };
        let permit = self.resources.writes.enter(&namespace.name).await?;
        let (mut stored, batch) = block_if(true, || {
            let mut batch = Batch::default();
            deltas.fill(target, &mut batch, sink.key(), &limits)?;
            self.engine.clock().compare(&batch, None)?;
            ingest::assign_namespace(&mut batch, &namespace.name, sink.key());
            let mut batch = Arc::new(batch);
            Ok::<_, Error>((ingest::store(&*sink, &mut batch, Decoded::default(), &limits)?, batch))
        })?;
        drop(permit);
        let durable = tokio::time::timeout(settings.write_timeout, stored.wait(&batch)).await;
        durable.unwrap_or(Err(model::Error::Busy(Busy::WriteTimeout)))?;
        self.resources.metrics.stored(&stored);
        Ok(stored.problems)
    }
}

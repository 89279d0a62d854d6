//! Copies the groups of blocks and then the log, and keeps the position from which to resume.

use super::group::{Cursor, Group, Position};
use super::meta::Block;
use super::omissions::Omissions;
use super::selection::Selection;
use super::store::Store;
use super::survey::Survey;
use crate::import::batch::{Batch, widen};
use crate::import::checkpoint::Checkpoint;
use crate::import::copier::{Copier, Counts};
use crate::import::progress::{self, Progress};
use crate::import::prompb::Matcher;
use crate::import::target::Target;
use crate::import::{Options, Outcome};
use anyhow::{Context, Result};
use common::time::print_rfc3339;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Clone, Default, Serialize, Deserialize)]
struct State {
    /// The ids of the groups that are copied.
    done: BTreeSet<u64>,
    /// The group and the start of the last copied batch. A resumed import begins with it, so `counts` does not include it.
    last: Option<(u64, Position)>,
    counts: Counts,
    /// The time that the copied samples span.
    range: Option<Range<i64>>,
    omissions: Omissions,
}

struct Job<'a> {
    store: &'a Store,
    selection: &'a Selection,
    copier: Copier<'a>,
    checkpoint: Checkpoint,
    state: State,
    progress: Progress,
    /// The work of the finished groups, in the unit of [`work`].
    work_done: f64,
    work_total: f64,
}

pub fn import(
    store: &Store,
    target: &Target,
    options: &Options,
    selector: Vec<Matcher>,
    range: Range<i64>,
) -> Result<Outcome> {
    let selection = &Selection::new(selector, range)?;
    let mut omissions = Omissions::default();
    let mut survey = Survey::take(store, options, selection, &mut omissions)?;
    let mut job = Job {
        store,
        selection,
        copier: Copier::new(options, target, Vec::new()),
        checkpoint: Checkpoint::of(options),
        state: State::default(),
        progress: Progress::new(0.0, 0, 0),
        work_done: 0.0,
        work_total: 0.0,
    };
    job.resume(&survey)?;

    let stopped = "stopped; the same command will resume";
    while let gone @ [first, ..] = &job.copy_blocks(&survey).context(stopped)?[..] {
        progress::warn(format_args!(
            "the source has merged or expired {} meanwhile; listing its blocks again",
            first.title
        ));
        let again = Survey::take(store, options, selection, &mut omissions)?;
        for block in gone.iter().filter(|block| !again.groups.iter().any(|group| group.covers(block))) {
            job.state.omissions.add(&block.title, "it was removed, and no block has replaced it".to_owned());
        }
        survey = again;
    }
    job.copy_log(&survey, &mut omissions).context(stopped)?;

    job.checkpoint.remove();
    omissions.extend(job.state.omissions);
    Ok(Outcome {
        range: job.state.range.unwrap_or_default(),
        counts: job.state.counts,
        omissions: omissions.lines(),
    })
}

/// Estimates the effort for a number of series over a period.
fn work(series: u64, range: &Range<i64>) -> f64 {
    series as f64 * range.end.abs_diff(range.start) as f64
}

/// Returns the next batch of a group, after its position.
fn next_batch(cursor: &mut Cursor, omissions: &mut Omissions) -> Result<Option<(Position, Batch)>> {
    let mut batch = Batch::default();
    let mut start = None;
    while !batch.is_full()
        && let Some((series, samples)) = cursor.next(omissions)?
    {
        batch.push(samples);
        start = start.or(batch.range.as_ref().map(|range| Position { series, time: range.start }));
    }
    Ok(start.map(|start| (start, batch)))
}

impl Job<'_> {
    /// Adopts the state of an interrupted import, if the target still has its last batch.
    fn resume(&mut self, survey: &Survey) -> Result<()> {
        let Some(saved) = self.checkpoint.load::<State>() else { return Ok(()) };
        let Some((id, position)) = saved.last else { return Ok(()) };
        let Some(group) = survey.groups.iter().find(|group| group.id() == id) else { return Ok(()) };

        // New damage can change the numbers of the series.
        let mut omissions = saved.omissions.clone();
        let mut cursor = Cursor::open(self.store, group, self.selection, position, &mut omissions)?;
        if let Some((_, batch)) = next_batch(&mut cursor, &mut omissions)?
            && omissions == saved.omissions
            && self.copier.has_batch(&batch)?
        {
            let at = print_rfc3339(position.time);
            progress::note(format_args!(
                "resuming in the blocks of {at}; to start over, delete {}",
                self.checkpoint
            ));
            self.state = saved;
        }
        Ok(())
    }

    fn start_of(&self, group: &Group) -> Position {
        self.state.last.filter(|(id, _)| *id == group.id()).map_or(Position::START, |(_, position)| position)
    }

    /// Copies the groups that are not done. Returns early with the blocks that the source has removed since the survey.
    fn copy_blocks<'a>(&mut self, survey: &'a Survey) -> Result<Vec<&'a Block>> {
        let (done, open): (Vec<_>, Vec<_>) =
            survey.groups.iter().partition(|group| self.state.done.contains(&group.id()));
        let whole = |group: &Group| work(group.series_count(), &group.range);
        let of_log = survey.log.range().map_or(0.0, |range| work(survey.log.series_count(), range));
        let begun: f64 = open.iter().map(|group| work(self.start_of(group).series, &group.range)).sum();
        self.work_done = done.into_iter().map(whole).sum();
        self.work_total = survey.groups.iter().map(whole).sum::<f64>() + of_log;
        let first =
            open.first().map(|group| &group.range).or(survey.log.range()).map_or(0, |range| range.start);
        self.progress =
            Progress::new((self.work_done + begun) / self.work_total, first, self.state.counts.samples);

        for group in open {
            self.copy_group(group)?;
            self.copier.end_period();
            let is_gone =
                |block: &&Block| self.state.omissions.has(&block.title) && block.is_gone(self.store);
            let gone = Vec::from_iter(group.blocks.iter().filter(is_gone));
            for block in &gone {
                self.state.omissions.remove(&block.title);
            }
            if !gone.is_empty() {
                return Ok(gone);
            }
            self.state.done.insert(group.id());
            self.work_done += whole(group);
        }
        Ok(Vec::new())
    }

    fn copy_group(&mut self, group: &Group) -> Result<()> {
        let mut cursor =
            Cursor::open(self.store, group, self.selection, self.start_of(group), &mut self.state.omissions)?;
        while let Some((position, batch)) = next_batch(&mut cursor, &mut self.state.omissions)? {
            let before = State { last: Some((group.id(), position)), ..self.state.clone() };
            self.copy(&batch, work(position.series, &group.range))?;
            if self.state.counts.missing == before.counts.missing {
                self.checkpoint.save(&before);
            }
        }
        Ok(())
    }

    /// Copies the log. It has no position, because it may change before an import resumes.
    fn copy_log(&mut self, survey: &Survey, omissions: &mut Omissions) -> Result<()> {
        let Some(range) = survey.log.range().filter(|range| self.selection.clip(range).is_some()) else {
            return Ok(());
        };
        let mut batch = Batch::default();
        survey.log.read(self.selection, omissions, &mut |number, series| {
            batch.push(series);
            if batch.is_full() { self.copy(&std::mem::take(&mut batch), work(number, range)) } else { Ok(()) }
        })?;
        self.copy(&batch, work(survey.log.series_count(), range))
    }

    /// Copies a batch that follows the `work` that is done in its group.
    fn copy(&mut self, batch: &Batch, work: f64) -> Result<()> {
        let Some(range) = &batch.range else { return Ok(()) };
        self.state.counts += self.copier.copy_batch(batch, &mut self.progress)?;
        widen(&mut self.state.range, range.clone());
        self.progress.advance(
            (self.work_done + work) / self.work_total,
            range.start,
            self.state.counts.samples,
        );
        Ok(())
    }
}

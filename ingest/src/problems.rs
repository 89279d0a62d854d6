//! Collects the errors that affect only parts of a request, in bounded memory.

use model::RejectReason;

/// Maximum number of problem messages kept per reason, and shown per response. Further problems are only counted.
const MESSAGES_MAX: usize = 100;

/// Maximum length of a problem message. A label set can be megabytes long.
const TEXT_BYTES_MAX: usize = 2048;

/// The reason why part of a request was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// A missing metric name, an empty label name, or invalid UTF-8.
    InvalidLabels,
    /// A repeated label name.
    DuplicateLabel,
    /// An undecodable label set, invalid symbol references, or an OTLP point without a usable time or value.
    Malformed,
    /// A remote write 2 series with neither samples nor histograms.
    NoSamples,
    /// A label limit was exceeded.
    Limit,
    /// An internally inconsistent histogram.
    InvalidHistogram,
    /// An invalid or out-of-order exemplar.
    Exemplar,
    /// A malformed line of text.
    Line,
    /// An OTLP metric with unset temporality, or with deltas that the node does not accept.
    Temporality,
    /// The sink rejected the samples.
    Rejected(RejectReason),
}

impl Reason {
    /// All reasons, so that metrics can be initialized for each.
    pub const ALL: [Reason; 13] = [
        Reason::InvalidLabels,
        Reason::DuplicateLabel,
        Reason::Malformed,
        Reason::NoSamples,
        Reason::Limit,
        Reason::InvalidHistogram,
        Reason::Exemplar,
        Reason::Line,
        Reason::Temporality,
        Reason::Rejected(RejectReason::TooOld),
        Reason::Rejected(RejectReason::TooFarInFuture),
        Reason::Rejected(RejectReason::SeriesLimit),
        Reason::Rejected(RejectReason::IdCollision),
    ];

    /// Returns the value for a metric's `reason` label.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::InvalidLabels => "invalid_labels",
            Reason::DuplicateLabel => "duplicate_label",
            Reason::Malformed => "malformed",
            Reason::NoSamples => "no_samples",
            Reason::Limit => "limit",
            Reason::InvalidHistogram => "invalid_histogram",
            Reason::Exemplar => "exemplar",
            Reason::Line => "line",
            Reason::Temporality => "temporality",
            Reason::Rejected(RejectReason::TooOld) => "too_old",
            Reason::Rejected(RejectReason::TooFarInFuture) => "too_far_in_future",
            Reason::Rejected(RejectReason::SeriesLimit) => "series_limit",
            Reason::Rejected(RejectReason::IdCollision) => "id_collision",
        }
    }

    fn index(self) -> usize {
        Reason::ALL.iter().position(|r| *r == self).expect("BUG: a reason is missing from Reason::ALL")
    }
}

/// An error that affects part of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub reason: Reason,
    /// The message for the sender.
    pub message: String,
}

/// The counts for one [`Reason`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Number of affected series, lines or histograms.
    pub problems: u64,
    /// Number of samples and histograms that were not stored as a result.
    pub rows: u64,
}

/// The problems of one request. All are counted, but only the first of each reason keep their messages.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    /// A common cause of the problems, shown before them.
    pub cause: Option<String>,
    /// The most frequent metric among the series that a series limit has rejected.
    pub refused_metric: Option<String>,
    messages: Vec<Problem>,
    tallies: [Tally; Reason::ALL.len()],
}

impl Problems {
    /// Records a problem that lost `rows` samples. `message` is called only if the message will be kept.
    pub fn add(&mut self, reason: Reason, rows: u64, message: impl FnOnce() -> String) {
        let tally = &mut self.tallies[reason.index()];
        tally.problems += 1;
        tally.rows += rows;
        // The limit is per reason, so that a frequent problem cannot hide a rare problem.
        if tally.problems <= MESSAGES_MAX as u64 {
            let mut message = message();
            if message.len() > TEXT_BYTES_MAX {
                message.truncate(message.floor_char_boundary(TEXT_BYTES_MAX));
                message.push('…');
            }
            self.messages.push(Problem { reason, message });
        }
    }

    /// Merges in the problems from another part of the same request.
    pub fn extend(&mut self, more: Problems) {
        self.cause = self.cause.take().or(more.cause);
        self.refused_metric = self.refused_metric.take().or(more.refused_metric);
        for problem in more.messages {
            let shown = self.messages.iter().filter(|other| other.reason == problem.reason).count();
            if shown < MESSAGES_MAX {
                self.messages.push(problem);
            }
        }
        for (tally, more) in self.tallies.iter_mut().zip(more.tallies) {
            tally.problems += more.problems;
            tally.rows += more.rows;
        }
    }

    /// Replaces the text of `reason` at the start of its messages with `text`.
    pub fn reword(&mut self, reason: RejectReason, text: &str) {
        for problem in &mut self.messages {
            if let Some(rest) = problem.message.strip_prefix(reason.as_str()) {
                problem.message = format!("{text}{rest}");
            }
        }
    }

    /// Returns the problems whose messages were kept, in the order they were found.
    pub fn messages(&self) -> &[Problem] {
        &self.messages
    }

    /// Returns the counts for one reason.
    pub fn tally(&self, reason: Reason) -> Tally {
        self.tallies[reason.index()]
    }

    /// Returns the counts of every reason that occurred.
    pub fn tallies(&self) -> impl Iterator<Item = (Reason, Tally)> + '_ {
        Reason::ALL.into_iter().zip(self.tallies).filter(|(_, t)| t.problems > 0)
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Formats one problem per line, with an equal share of lines per reason, then the number of problems omitted.
    /// Returns an empty string if there are no problems.
    pub fn text(&self) -> String {
        self.text_within(MESSAGES_MAX * (TEXT_BYTES_MAX + 4))
    }

    /// Like [`Problems::text`], with lines of at most `bytes_max` bytes.
    pub fn text_within(&self, mut bytes_max: usize) -> String {
        let share = MESSAGES_MAX / self.tallies().count().max(1);
        let mut shown = [0; Reason::ALL.len()];
        let has_room = |problem: &&Problem| {
            let shown = &mut shown[problem.reason.index()];
            *shown += 1;
            *shown <= share
                && bytes_max.checked_sub(problem.message.len() + 1).map(|left| bytes_max = left).is_some()
        };
        let lines: Vec<&str> =
            self.messages.iter().filter(has_room).map(|problem| problem.message.as_str()).collect();
        let all: u64 = self.tallies().map(|(_, tally)| tally.problems).sum();
        let mut text = [self.cause.as_deref().as_slice(), &lines].concat().join("\n");
        if all > lines.len() as u64 {
            text.push_str(&format!("\nand {} more", all - lines.len() as u64));
        }
        text
    }
}

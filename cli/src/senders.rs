//! Describes the senders whose data does not arrive.

use crate::table;
use api::{Refusal, RefusalCause, Senders, Silence};

/// Maximum number of lines for refusals, and for silent namespaces.
const LINES_MAX: usize = 10;

/// Returns a line for each problem.
pub fn describe(senders: &Senders) -> String {
    let mut text = String::new();
    text.extend(senders.refused.iter().take(LINES_MAX).map(refusal));
    text.extend(senders.silent.iter().take(LINES_MAX).map(silence));
    let more =
        senders.refused.len().saturating_sub(LINES_MAX) + senders.silent.len().saturating_sub(LINES_MAX);
    if more > 0 {
        text += &format!("`sarsen status -o json` lists {more} more\n");
    }
    text
}

fn refusal(refusal: &Refusal) -> String {
    let mut title = match refusal.cause {
        RefusalCause::Handshake => "connections failed",
        RefusalCause::Samples => "samples rejected",
        _ => "writes refused",
    }
    .to_owned();
    if refusal.lasting {
        title.make_ascii_uppercase();
    }
    let age = table::seconds(refusal.last_seconds_ago);
    format!("{title} ({}, {}x, last {age} ago): {refusal}\n", refusal.cause.word(), refusal.requests)
}

fn silence(Silence { namespace, seconds }: &Silence) -> String {
    format!(
        "NO DATA: the senders of `{namespace}` stopped {} ago; check that they run, their logs and the load balancer\n",
        table::seconds(*seconds)
    )
}

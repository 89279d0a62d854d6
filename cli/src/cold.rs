//! `sarsen cold …`: sets up the cold tier, and shows its state.

use crate::args::Remote;
use crate::consent::Consent;
use crate::http;
use crate::loss::second;
use crate::output::{Output, print_json, read};
use crate::table::{self, bytes, counted};
use anyhow::bail;
use common::terminal::escaped;
use serde_json::{Value, json};

const PATH: &str = "/api/v1/admin/cold";
const ADVICE: &str = "run the command again with --yes";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Turn the cold tier on, or change its location or age. Every node tries the location first.
    Set {
        /// A folder that all nodes share, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH [default: the current one]
        location: Option<String>,
        /// The age at which blocks go cold [default: the current one, or 30d]
        #[arg(long, value_name = "DURATION")]
        after: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Turn the cold tier off. Its blocks return to the nodes, as far as they fit.
    Off(Consent),
    /// Show the location, the objects, and those that are missing or corrupt.
    Status(Remote),
    /// Give up the samples of the missing and corrupt objects, so that queries of their time work again.
    Discard(Consent),
}

impl Consent {
    fn post(&self, action: &str, body: Value) -> anyhow::Result<Value> {
        http::send("POST", &self.remote.url, &format!("{PATH}/{action}"), &[], Some(&body))
    }

    /// Previews and applies a change of the settings. `body` takes whether it is the dry run.
    fn change(
        &self,
        action: &str,
        body: impl Fn(bool) -> Value,
        warning: &str,
        done: &str,
    ) -> anyhow::Result<()> {
        let preview = self.post(action, body(true))?;
        match self.remote.output {
            Output::Table => print_change(&read(&preview)?),
            Output::Json if !self.yes => print_json(&preview)?,
            Output::Json => {}
        }

        if self.is_given(warning, ADVICE)? {
            let changed = self.post(action, body(false))?;
            match self.remote.output {
                Output::Table => println!("\n{done}; `sarsen cold status` shows the progress"),
                Output::Json => print_json(&changed)?,
            }
        }
        Ok(())
    }
}

pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Set { location, after, consent } => {
            let body =
                |dry_run| json!(api::SetCold { location: location.clone(), after: after.clone(), dry_run });
            let warning =
                "The location will have the only copy of old values. Exempt it from lifecycle rules";
            consent.change("set", body, warning, "the cold tier is set")
        }
        Command::Off(consent) => {
            let body = |dry_run| json!(api::TurnColdOff { dry_run });
            consent.change(
                "off",
                body,
                "Every copy downloads its cold blocks. Check the space",
                "the cold tier is off",
            )
        }
        Command::Status(remote) => {
            let data = http::get(&remote.url, PATH, &[])?;
            if remote.output == Output::Json { print_json(&data) } else { print_status(&read(&data)?) }
        }
        Command::Discard(consent) => discard(&consent),
    }
}

fn print_change(change: &api::ColdChange) {
    let size = bytes(change.bytes);
    match change.location.as_ref().zip(change.after.as_ref()) {
        Some((location, after)) => {
            let nodes = counted(change.nodes_tried.into(), "node", "nodes");
            println!("{nodes} wrote, read and deleted an object at {}", escaped(location));
            println!("blocks go cold after {after}: {size} per copy now, of which the nodes keep the index");
        }
        None if change.bytes == 0 => println!("no block is cold"),
        None => println!("{size} per copy return to the nodes"),
    }
    for warning in &change.warnings {
        eprintln!("warning: {}", escaped(warning));
    }
}

fn print_status(tier: &api::ColdTier) -> anyhow::Result<()> {
    match tier.location.as_ref().zip(tier.after.as_ref()) {
        Some((location, after)) => println!("blocks go to {} after {after}", escaped(location)),
        None => println!("the cold tier is off; `sarsen cold set LOCATION` turns it on"),
    }
    if let Some(failure) = &tier.failure {
        println!("it fails on this node: {}", escaped(failure));
    }
    for location in &tier.other_locations {
        println!(
            "{} still has objects of this cluster, or of the one that it was copied from",
            escaped(location)
        );
    }

    let amounts = [
        ("stored", tier.stored, "the nodes keep only the index"),
        ("leaving", tier.leaving, "still on the nodes, until verified and `retention_grace` has passed"),
        ("returning", tier.returning, "being downloaded to the nodes"),
        ("released", tier.released, "deleted after `retention_grace`"),
    ];
    let row = |(name, amount, meaning): (&str, api::ColdAmount, &str)| {
        let [from, to] = [amount.from_ms, amount.to_ms.map(|ms| ms.saturating_add(1))]
            .map(|ms| ms.map(second).unwrap_or_default());
        vec![name.to_owned(), amount.objects.to_string(), bytes(amount.bytes), from, to, meaning.to_owned()]
    };
    let rows = Vec::from_iter(amounts.into_iter().filter(|(_, amount, _)| amount.objects > 0).map(row));
    if !rows.is_empty() {
        println!();
        table::print(&["STATE", "OBJECTS", "SIZE", "FROM", "TO", "MEANING"], &rows)?;
    } else if tier.location.is_some() {
        println!("no block has gone cold yet; one must be older than that as a whole, merged and summarized");
    }

    if !tier.faults.is_empty() {
        println!();
        print_faults(&tier.faults)?;
        println!("\nput the objects back, restore a backup, or give them up with `sarsen cold discard`");
    }
    Ok(())
}

fn print_faults(faults: &[api::ColdFault]) -> anyhow::Result<()> {
    let row = |fault: &api::ColdFault| {
        let [from, to] = [fault.from_ms, fault.to_ms.saturating_add(1)].map(second);
        vec![fault.shard.to_string(), from, to, format!("{} {}", fault.object, fault.fault)]
    };
    Ok(table::print(&["SHARD", "FROM", "TO", "FAULT"], &Vec::from_iter(faults.iter().map(row)))?)
}

fn discard(consent: &Consent) -> anyhow::Result<()> {
    let api::ColdTier { faults, revision, .. } = read(&http::get(&consent.remote.url, PATH, &[])?)?;
    let is_table = consent.remote.output == Output::Table;
    match is_table {
        false => print_json(&json!(faults))?,
        true if faults.is_empty() => {
            println!("nothing to do: no cold object is known to be missing or corrupt")
        }
        true => print_faults(&faults)?,
    }

    if !faults.is_empty()
        && consent
            .is_given("The samples of these shards and times are lost. Restore what you can first", ADVICE)?
    {
        let discarded: Vec<api::ColdFault> =
            read(&consent.post("discard", json!(api::DiscardCold { revision: Some(revision) }))?)?;
        if discarded.len() < faults.len() {
            bail!(
                "{} of the objects have changed meanwhile, and were spared; run the command again",
                faults.len() - discarded.len()
            );
        }
        if is_table {
            println!("\ngave up {}", counted(discarded.len() as u64, "object", "objects"));
        }
    }
    Ok(())
}

/// Describes the tier in one line of `sarsen status`.
pub(crate) fn summary(tier: &api::ColdTier) -> String {
    let setting = match tier.location.as_ref().zip(tier.after.as_ref()) {
        Some((location, after)) => format!("{location} after {after}"),
        None => "off".to_owned(),
    };
    let moving = [(tier.leaving, "leaving"), (tier.returning, "returning")]
        .into_iter()
        .filter(|(amount, _)| amount.objects > 0);
    let moving = String::from_iter(moving.map(|(amount, verb)| format!(", {} {verb}", bytes(amount.bytes))));
    format!("{setting}: {} stored{moving}", bytes(tier.stored.bytes))
}

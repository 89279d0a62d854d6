//! `sarsen tsdb …`: inspects the data of a running node or of an offline data directory.

mod cold;

use crate::args::{Offline, TsdbCommand};
use crate::config::Config;
use crate::http::json::put_float;
use crate::{node, time};
use anyhow::{Context, bail};
use cli::args::InNamespace;
use cluster_core::view::Namespace;
use common::terminal::escaped;
use disk::{RealVfs, Vfs};
use model::{MatchOp, Matcher, Samples, Selection, Source, TimeRange, namespace};
use serde_json::Value;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

pub fn run(command: TsdbCommand) -> anyhow::Result<()> {
    match command {
        TsdbCommand::Dump { data, selector, namespace, between } => {
            let (start, end) = cli::query::range(&between, time::now().0)?;
            let range = TimeRange::new(start.unwrap_or(i64::MIN), end.unwrap_or(i64::MAX));
            dump(&data, name_of(&namespace), selector.as_deref(), range)
        }
        TsdbCommand::Verify { data } => verify(&data),
        TsdbCommand::Analyze { data_dir, url, namespace, limit, output } => {
            let data = match (data_dir, url) {
                (Some(dir), _) => analyze(&dir, name_of(&namespace), limit)?,
                (None, url) => cli::tsdb::fetch_cardinality(url.as_deref(), &namespace, limit)?,
            };
            cli::tsdb::print_cardinality(&data, output)
        }
    }
}

fn name_of(InNamespace { namespace }: &InNamespace) -> &str {
    namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or(namespace::DEFAULT)
}

/// Opens a data directory read-only. Nothing in it is modified, even if it is damaged.
fn open(dir: &Path) -> anyhow::Result<Arc<storage::Engine>> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    if !vfs.exists(&dir.join("identity"))? {
        bail!("{} is not a Sarsen data directory; select one with --data-dir", dir.display());
    }
    let config = Config { data_dir: dir.to_path_buf(), ..Config::default() };
    let options = node::storage_options(&config, &Namespace::default(), &*vfs)?;
    Ok(storage::Engine::open_read_only(vfs, options, Arc::new(time::now), &|_| {})?)
}

fn dump(data: &Offline, name: &str, selector: Option<&str>, range: TimeRange) -> anyhow::Result<()> {
    let matchers = match selector {
        Some(text) => crate::http::params::selector(text, &Default::default())
            .map_err(|e| anyhow::anyhow!(e.message))?,
        None => vec![Matcher::new(model::labels::METRIC_NAME, MatchOp::Matches, ".*")?],
    };
    let engine = open(&data.data_dir)?;
    cold::connect(&engine)?;
    let set = engine.select(&Selection {
        matchers: namespace::confine(name, &matchers),
        range,
        series_max: usize::MAX,
        shards: None,
        account: Default::default(),
    })?;
    let mut order: Vec<_> = (0..set.len()).map(|i| (namespace::strip(set.labels(i)), i)).collect();
    order.sort();
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let (mut samples, mut value) = (Samples::default(), Vec::new());
    for (labels, index) in order {
        let labels = labels.to_string();
        let labels = escaped(&labels);
        set.read(index, range, &mut samples)?;
        for (t, v) in samples.timestamps.iter().zip(&samples.values) {
            value.clear();
            if model::value::is_stale(*v) {
                value.extend_from_slice(b"stale");
            } else {
                put_float(&mut value, *v);
            }
            write!(out, "{labels} ")?;
            out.write_all(&value)?;
            writeln!(out, " {t}")?;
        }
        for (t, _, histogram) in &samples.histograms {
            let mut text = crate::http::json::Json::default();
            crate::http::histogram::write(&mut text, &(&**histogram).into());
            write!(out, "{labels} ")?;
            out.write_all(&text.0)?;
            writeln!(out, " {t}")?;
        }
    }
    Ok(out.flush()?)
}

fn verify(data: &Offline) -> anyhow::Result<()> {
    let engine = open(&data.data_dir)?;
    let (stats, mut damage) = (engine.stats(), engine.stats().suspect);
    damage.extend(engine.verify().iter().map(ToString::to_string));
    for place in &damage {
        println!("{}", escaped(place));
    }
    if !damage.is_empty() {
        bail!("found {} damaged regions in {}", damage.len(), data.data_dir.display());
    }
    println!(
        "{}: {} blocks with {} samples ({}) and {} segments of the log are sound",
        data.data_dir.display(),
        stats.blocks,
        stats.block_samples,
        cli::table::bytes(stats.block_bytes),
        stats.wal_segments
    );
    Ok(())
}

/// Returns the data of `/api/v1/status/tsdb` for an offline data directory.
fn analyze(dir: &Path, namespace: &str, limit: usize) -> anyhow::Result<Value> {
    let engine = open(dir)?;
    let mut body = crate::http::json::Json::default();
    crate::http::status::write_tsdb(&mut body, &engine.stats(), &engine.cardinality_of(namespace, limit));
    serde_json::from_slice(&body.0).context("BUG: not JSON")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_prints_a_series_as_a_dump_does() {
        let odd: String = ('\0'..='\u{a1}').collect();
        for name in ["", "up", "a:b", "1a", "a.b"] {
            for labels in [&[][..], &[("job", "x"), ("A", ""), ("a:b", odd.as_str()), ("é", "\u{2028}")]] {
                let pairs = || labels.iter().copied().chain([("__name__", name)]);
                let printed = model::Labels::from_pairs(pairs()).unwrap().to_string();
                assert_eq!(cli::names::series_name(&pairs().collect()), printed);
            }
        }
    }
}

//! The namespace or other server that receives an import.

use super::copier::WINDOW_MS;
use super::prompb::{TimeSeries, WriteRequest, series_name};
use super::server::{Backoff, Failure, Kind, PROTOBUF, Server};
use super::source::{Source, compress};
use super::{Options, progress};
use crate::http;
use crate::output::read;
use crate::profile::Profile;
use anyhow::{Context, Result, bail};
use common::terminal::shell_word;
use common::time::{parse_duration_ms, parse_time, print_rfc3339};
use prost::Message;

/// Uncompressed size at which a write request is sent.
const REQUEST_BYTES: usize = 1 << 20;

/// Maximum numbers of floats and of histograms that are added to a request at once.
const FLOATS_MAX: usize = 2000;
const HISTOGRAMS_MAX: usize = 120;

/// The headers of a write. Nodes up to 0.2.0 recognize an import by the start of its agent.
const HEADERS: [(&str, &str); 5] = [
    PROTOBUF[0],
    PROTOBUF[1],
    (api::IMPORT_HEADER, "1"),
    ("User-Agent", "ureq/3 sarsen-import"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

/// Distance between a suggested `--start` and the end of the retention, which moves on.
const MARGIN_MS: i64 = 3_600_000;

/// Length of a window for other servers. Prometheus and Mimir refuse samples that are an hour older than their newest.
const FOREIGN_WINDOW_MS: i64 = WINDOW_MS / 4;

pub struct Target<'a> {
    pub reader: Source<'a>,
    /// The route of remote read below `--url`.
    own_url: String,
    /// The route of remote write.
    writer: Server<'a>,
    /// Whether the server is not Sarsen.
    pub is_foreign: bool,
    options: &'a Options,
    /// The namespace's settings, or the defaults if the credentials may not read them.
    settings: api::Namespace,
    /// The oldest timestamp that the namespace accepts.
    oldest: Option<i64>,
}

impl<'a> Target<'a> {
    pub fn open(options: &'a Options, now: i64) -> Result<Target<'a>> {
        let Options { remote, namespace, .. } = options;
        let credentials = "--profile, or in variables such as SARSEN_BEARER_TOKEN";
        let connect = |url| Server::new(url, Profile::current(), options.headers.clone(), credentials);
        let mut server = connect(&remote.url).context("--url")?;
        // The path prefix of a node may look like a route.
        let mut identified = server.is_sarsen();
        let route = if identified == Some(true) { None } else { split_write_route(&mut server.base) };
        if route.is_some() {
            // The gateway of another server may refuse all other routes.
            identified = server.is_sarsen().or(Some(false));
        }
        let mut writer = server.clone();
        writer.base += &namespace.path(route.as_deref().unwrap_or("/api/v1/write"));

        let has_namespace = !namespace.path("").is_empty();
        let is_foreign = !has_namespace && identified == Some(false);
        let mut reader = Source::new(server.clone(), namespace.path("/api/v1/read"));
        let own_url = reader.url();
        let checked = match &options.query_url {
            Some(url) if has_namespace => {
                reader.server = connect(url).context("--query-url")?;
                reader.check()
            }
            Some(url) => Source::find(connect(url).context("--query-url")?).map(|found| reader = found),
            None if is_foreign => Source::find(server.clone()).map(|found| reader = found),
            None => reader.check(),
        };
        match checked {
            Ok(()) => {}
            // Without a comparison, the role `write` is enough.
            Err(Failure { kind, .. }) if options.no_compare && (kind == Kind::Fatal || is_foreign) => {}
            Err(Failure { error, .. }) if is_foreign => bail!(
                "cannot read from the target (--url) to compare the samples; check the URL, or give --query-url or --no-compare: {error}"
            ),
            Err(Failure { error, .. }) => return Err(error.context("cannot read from the target (--url)")),
        }

        let settings = match http::get(&server.base, "/api/v1/admin/namespaces", &[]) {
            Ok(data) => {
                let all: Vec<api::Namespace> = read(&data)?;
                // A namespace that the first write creates has the settings of `default`.
                let find = |name: &str| all.iter().find(|one| one.name == name).cloned();
                namespace.namespace.as_deref().and_then(find).or_else(|| find("default")).unwrap_or_default()
            }
            Err(error) => {
                if options.dry_run {
                    progress::warn(format_args!("cannot check the target's retention: {error:#}"));
                }
                api::Namespace::default()
            }
        };
        let oldest = match settings.downsample {
            Some(_) => settings.downsampled_until.as_deref().and_then(parse_time),
            None => parse_duration_ms(&settings.retention).map(|retention| now - retention),
        };
        let target = Target { reader, own_url, writer, is_foreign, options, settings, oldest };
        if let Some(settings) = target.lossy_settings() {
            progress::warn(format_args!("{settings} of the namespace also applies to the imported samples"));
        }
        Ok(target)
    }

    /// Returns whether `source` has one of the target's URLs.
    pub fn is(&self, source: &Source) -> bool {
        source.url() == self.own_url || source.url() == self.reader.url()
    }

    /// Names the namespace's settings that can change or hide samples after their write has succeeded.
    pub fn lossy_settings(&self) -> Option<String> {
        let api::Namespace { write_relabel_configs, dedup_interval, retention_rules, rollups, .. } =
            &self.settings;
        let all = [
            ("`write_relabel_configs`", write_relabel_configs),
            ("`dedup_interval`", dedup_interval),
            ("`retention_rules`", retention_rules),
            ("`rollups`", rollups),
        ];
        let set: Vec<&str> = all.iter().filter(|(_, value)| value.is_some()).map(|(name, _)| *name).collect();
        (!set.is_empty()).then(|| set.join(" or "))
    }

    /// Returns the time that is copied at once from another server.
    pub fn window_ms(&self) -> i64 {
        if self.is_foreign && !self.reader.is_export() { FOREIGN_WINDOW_MS } else { WINDOW_MS }
    }

    /// Fails if the namespace's settings would drop samples of `series`.
    pub fn admit(&self, series: &TimeSeries) -> Result<()> {
        let api::Namespace { name, retention, downsample, ha_replica_label, .. } = &self.settings;
        if let Some(oldest) = self.oldest
            && let Some(time) = series.timestamps().find(|time| *time < oldest)
        {
            let (cause, fix) = match downsample {
                Some(_) => (
                    format!("has summaries instead of samples until {}", print_rfc3339(oldest)),
                    "use another --namespace".to_owned(),
                ),
                None => (
                    format!("has a retention of {retention}"),
                    format!("extend it with `sarsen ns apply {} retention=…`", shell_word(name)),
                ),
            };
            bail!(
                "the source has a sample from {}, but the namespace `{name}` {cause}; {fix}, or leave out the older samples with --start {}",
                print_rfc3339(time),
                print_rfc3339(oldest + MARGIN_MS)
            );
        }
        if let Some(label) = ha_replica_label
            && series.labels.iter().any(|own| own.name == label.as_bytes())
        {
            bail!(
                "{} has the `ha_replica_label` of the namespace `{name}`, which drops the samples of a replica that is not elected; \
                 copy one replica without that label: --match {} --label {}=",
                series_name(&series.labels),
                shell_word(&format!("{{{label}=\"…\"}}")),
                shell_word(label)
            );
        }
        Ok(())
    }

    /// Appends `series` to the encoded `request`, and sends that whenever it is full.
    pub fn write(&self, series: &TimeSeries, request: &mut Vec<u8>) -> Result<()> {
        for piece in pieces(series) {
            WriteRequest { timeseries: vec![piece] }.encode(request)?;
            if request.len() >= REQUEST_BYTES {
                self.flush(request)?;
            }
        }
        Ok(())
    }

    /// Sends and clears the encoded `request`.
    pub fn flush(&self, request: &mut Vec<u8>) -> Result<()> {
        if request.is_empty() {
            return Ok(());
        }
        let body = compress(request);
        request.clear();
        let mut backoff = Backoff::new(self.options.retry_for);
        while let Err(Failure { kind, error }) = self.writer.send("", &[], &HEADERS, &body) {
            match kind {
                Kind::Temporary => backoff.wait(error)?,
                Kind::Refused if self.options.skip_rejected => {
                    progress::warn(format_args!("{error}"));
                    break;
                }
                Kind::Refused if self.is_foreign => bail!(
                    "the target rejects samples: {error}. Prometheus and Mimir need an `out_of_order_time_window` that covers them, \
                     and native histograms may have to be enabled; --skip-rejected continues without the rejected requests"
                ),
                Kind::NotFound if self.is_foreign => {
                    bail!("{error}; give the whole URL of remote write with --url")
                }
                Kind::Refused => bail!(
                    "the target rejects samples: {error}. Change its settings, leave the samples out with --start or --match, \
                     or continue without them with --skip-rejected"
                ),
                Kind::NotFound | Kind::Fatal => return Err(error),
            }
        }
        Ok(())
    }
}

/// Removes and returns the end of a URL that names a route of remote write.
fn split_write_route(url: &mut String) -> Option<String> {
    let (start, last) = url.rsplit_once('/')?;
    let is_route = ["write", "push", "receive"].iter().any(|word| last.ends_with(word));
    // The last segment can also be a host or a namespace.
    let at = (is_route && !start.ends_with('/') && !start.ends_with("/ns")).then_some(start.len())?;
    Some(url.split_off(url.rfind("/api/").filter(|api| !url[..*api].ends_with('/')).unwrap_or(at)))
}

/// Splits a series into short runs of floats or of histograms. Other servers need them in the order of time.
fn pieces(series: &TimeSeries) -> impl Iterator<Item = TimeSeries> {
    let mut floats = &series.samples[..];
    let mut histograms = &series.histograms[..];
    std::iter::from_fn(move || {
        let mut piece = TimeSeries { labels: series.labels.clone(), ..TimeSeries::default() };
        let next_histogram = histograms.first().map_or(i64::MAX, |one| one.timestamp);
        let earlier =
            floats.iter().take(FLOATS_MAX).take_while(|one| one.timestamp <= next_histogram).count();
        piece.samples = floats.split_off(..earlier)?.to_vec();

        if earlier == 0 {
            let next_float = floats.first().map_or(i64::MAX, |one| one.timestamp);
            let earlier =
                histograms.iter().take(HISTOGRAMS_MAX).take_while(|one| one.timestamp <= next_float).count();
            piece.histograms = histograms.split_off(..earlier)?.to_vec();
        }
        (piece.count() > 0).then_some(piece)
    })
}

#[cfg(test)]
mod tests {
    use crate::import::prompb::{Histogram, Sample, TimeSeries};

    #[test]
    fn floats_and_histograms_are_sent_in_the_order_of_time() {
        let series = TimeSeries {
            labels: Vec::new(),
            samples: [3, 4, 6].map(|timestamp| Sample { timestamp, value: 1.0 }).into(),
            histograms: [1, 2, 5].map(|timestamp| Histogram { timestamp, ..Histogram::default() }).into(),
        };
        let times = super::pieces(&series).map(|piece| Vec::from_iter(piece.timestamps()));
        assert_eq!(Vec::from_iter(times), [&[1, 2][..], &[3, 4], &[5], &[6]]);
    }

    #[test]
    fn url_may_end_with_the_route_of_remote_write() {
        for (base, route) in [
            ("http://thanos-receive", ""),
            ("http://node/ns/push", ""),
            ("http://api", "/write"),
            ("http://mimir", "/api/v1/push"),
            ("https://cloud/workspaces/1", "/api/v1/remote_write"),
        ] {
            let mut url = format!("{base}{route}");
            assert_eq!((&*super::split_write_route(&mut url).unwrap_or_default(), &*url), (route, base));
        }
    }
}

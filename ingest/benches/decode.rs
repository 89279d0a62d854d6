//! Measures the ingestion cost per series. Run with `cargo bench -p ingest`.
//!
//! The input is 2,000 series, each with one sample and 9 to 11 labels. The fastest of many rounds
//! is reported, since slower rounds only reflect other load on the machine.

use ingest::exposition::{self, Format, Options};
use ingest::remote_write::encode::{self, Series};
use ingest::remote_write::{Protocol, Seen, decode, decompress};
use ingest::{Limits, graphite, influx, otlp, store};
use model::{AppendOptions, Appended, Batch, Error, Metadata, SeriesKey, Sink, Written};
use std::cell::RefCell;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

const SERIES: usize = 2000;
const KEY: SeriesKey = SeriesKey([1, 2, 3, 4]);

fn fleet() -> Vec<Series> {
    let fleet = fleet::Fleet::new(SERIES as u64);
    let series = |sample: fleet::Sample| {
        let mut series = Series::new(&[], &[(sample.target.timestamp, sample.value())]);
        series.labels =
            fleet.labels(&sample).into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        series
    };
    fleet.samples(0..fleet.series, 1_750_000_000 / 15).map(series).collect()
}

fn text(series: &[Series]) -> String {
    let mut out = String::new();
    for one in series {
        let inside: Vec<String> = one.labels[1..].iter().map(|(n, v)| format!("{n}=\"{v}\"")).collect();
        let sample = &one.samples[0];
        out.push_str(&format!(
            "{}{{{}}} {} {}\n",
            one.labels[0].1,
            inside.join(","),
            sample.value,
            sample.timestamp
        ));
    }
    out
}

/// Formats each series with `line`, from its name, its other labels joined by `separator`, and its value.
fn lines(series: &[Series], separator: &str, line: fn(&str, &str, f64) -> String) -> Vec<u8> {
    let format = |one: &Series| {
        let tags: Vec<String> =
            one.labels[1..].iter().map(|(name, value)| format!("{name}={value}")).collect();
        line(&one.labels[0].1, &tags.join(separator), one.samples[0].value).into_bytes()
    };
    series.iter().flat_map(format).collect()
}

/// Encodes each series as a gauge of its own, which is the least favorable case for OTLP.
fn otlp_gauges(series: &[Series]) -> Vec<u8> {
    let field = |number: u8, payload: &[u8]| {
        let mut bytes = vec![number << 3 | 2];
        model::varint::put(&mut bytes, payload.len() as u64);
        [&bytes, payload].concat()
    };
    let metric = |one: &Series| {
        let mut point = b"\x19\0\0\0\0\0\0\0\x18\x21\0\0\0\0\0\0\0\0".to_vec();
        for (name, value) in &one.labels[1..] {
            point.extend(field(
                7,
                &[field(1, name.as_bytes()), field(2, &field(1, value.as_bytes()))].concat(),
            ));
        }
        field(2, &[field(1, one.labels[0].1.as_bytes()), field(5, &field(1, &point))].concat())
    };
    field(1, &field(2, &series.iter().flat_map(metric).collect::<Vec<u8>>()))
}

fn other_protocols(fleet: &[Series], limits: &Limits) {
    let mut batch = Batch::default();
    let mut run = |what: &str, body: Vec<u8>, decode: &dyn Fn(&[u8], &mut Batch)| {
        measure(what, body.len(), || (), || decode(black_box(&body), &mut batch));
    };
    let body =
        lines(fleet, ",", |name, tags, value| format!("{name},{tags} value={value} 1750000000000000000\n"));
    run("Influx decode, one field per line", body, &|body, batch| {
        influx::decode(body, &Default::default(), batch, KEY, limits).unwrap();
    });
    let body = lines(fleet, ";", |name, tags, value| format!("{name};{tags} {value} 1750000000\n"));
    run("Graphite decode", body, &|body, batch| drop(graphite::decode(body, 0, batch, KEY, limits).unwrap()));
    run("OTLP decode, one point per metric", otlp_gauges(fleet), &|body, batch| {
        otlp::decode(body, otlp::Format::Protobuf, &Default::default(), batch, KEY, limits).unwrap();
    });
    let body = zstd::bulk::compress(&encode::v1(fleet, &[]), 1).unwrap();
    run("V1 decompress zstd", body, &|body, batch| decompress(body, &mut batch.bytes, limits).unwrap());
}

/// A sink that treats every series as known and does no work, so only the overhead of `store` is measured.
struct Known;

impl Sink for Known {
    fn key(&self) -> SeriesKey {
        KEY
    }

    fn append(&self, batch: &Arc<Batch>, _: AppendOptions<'_>) -> Result<Appended, Error> {
        let written = Written { floats: batch.values.len() as u64, histograms: 0 };
        let durable = Box::pin(std::future::ready(Ok(())));
        Ok(Appended { durable, written, unknown: Vec::new(), rejected: Vec::new(), is_admitted: false })
    }

    fn describe(&self, _: &[Metadata], _: bool) -> Result<(), Error> {
        Ok(())
    }
}

/// A sink that reports every series as unknown on the first append of a batch.
struct Unknown;

impl Sink for Unknown {
    fn key(&self) -> SeriesKey {
        KEY
    }

    fn append(&self, batch: &Arc<Batch>, options: AppendOptions<'_>) -> Result<Appended, Error> {
        let unknown =
            if options.only.is_some() { Vec::new() } else { (0..batch.series.len() as u32).collect() };
        let durable = Box::pin(std::future::ready(Ok(())));
        Ok(Appended {
            durable,
            written: Written::default(),
            unknown,
            rejected: Vec::new(),
            is_admitted: false,
        })
    }

    fn describe(&self, _: &[Metadata], _: bool) -> Result<(), Error> {
        Ok(())
    }
}

/// Runs `work` repeatedly and prints the time per series and the throughput of the fastest round.
fn measure(what: &str, bytes: usize, mut prepare: impl FnMut(), mut work: impl FnMut()) {
    let mut best = f64::INFINITY;
    let begin = Instant::now();
    while begin.elapsed().as_millis() < 1500 {
        prepare();
        let start = Instant::now();
        work();
        best = best.min(start.elapsed().as_nanos() as f64);
    }
    println!("{what:<44} {:>7.1} ns/series {:>8.0} MB/s", best / SERIES as f64, bytes as f64 / best * 1000.0);
}

fn main() {
    let fleet = fleet();
    let limits = Limits::default();
    let label_bytes: usize =
        fleet.iter().flat_map(|s| &s.labels).map(|(n, v)| n.len() + v.len()).sum::<usize>() / SERIES;
    println!("{SERIES} series, {label_bytes} bytes of names and values each");
    let cell = std::cell::RefCell::new(Batch::default());
    for protocol in [Protocol::V1, Protocol::V2] {
        let message = match protocol {
            Protocol::V1 => encode::v1(&fleet, &[]),
            Protocol::V2 => encode::v2(&fleet),
        };
        let body = encode::compress(&message);
        println!("{protocol:?}: {} bytes, {} in snappy", message.len(), body.len());
        measure(
            &format!("{protocol:?} decompress"),
            message.len(),
            || cell.borrow_mut().clear(),
            || {
                decompress(black_box(&body), &mut cell.borrow_mut().bytes, &limits).unwrap();
            },
        );
        let fill = || {
            let mut batch = cell.borrow_mut();
            batch.clear();
            batch.bytes.extend_from_slice(&message);
        };
        let seen = Seen::default();
        measure(&format!("{protocol:?} decode, series seen before"), message.len(), fill, || {
            black_box(decode(protocol, &mut cell.borrow_mut(), KEY, &seen, &limits).unwrap());
        });
        measure(&format!("{protocol:?} decode, series new"), message.len(), fill, || {
            black_box(decode(protocol, &mut cell.borrow_mut(), KEY, &Seen::default(), &limits).unwrap());
        });
        let shared = RefCell::new(Arc::new(Batch::default()));
        let decoded = || {
            let mut batch = shared.borrow_mut();
            let batch = Arc::get_mut(&mut batch).unwrap();
            batch.clear();
            batch.bytes.extend_from_slice(&message);
            decode(protocol, batch, KEY, &seen, &limits).unwrap();
        };
        measure(&format!("{protocol:?} store, series known"), message.len(), decoded, || {
            black_box(store(&Known, &mut shared.borrow_mut(), Default::default(), &limits).unwrap());
        });
        measure(&format!("{protocol:?} store, every series new"), message.len(), decoded, || {
            black_box(store(&Unknown, &mut shared.borrow_mut(), Default::default(), &limits).unwrap());
        });
    }
    let batch = cell.borrow();
    let len: usize = batch.series.iter().map(|s| s.labels_len as usize).sum();
    measure(
        &format!("hash of {} bytes", len / SERIES),
        len,
        || (),
        || {
            for one in &batch.series {
                black_box(KEY.id(black_box(batch.labels(one))));
            }
        },
    );
    drop(batch);
    other_protocols(&fleet, &limits);
    let text = text(&fleet);
    let options = Options::default();
    measure(
        "text parse and hash",
        text.len(),
        || cell.borrow_mut().clear(),
        || {
            let batch = &mut cell.borrow_mut();
            black_box(
                exposition::parse(text.as_bytes(), Format::Text, &options, batch, KEY, &limits).unwrap(),
            );
        },
    );
}

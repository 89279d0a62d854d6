//! Benchmark of each protocol with the same series, after a first scrape has created them.

use super::bodies::Scrape;
use super::load::Load;
use super::server::{Server, System};
use super::{Bench, Options, Table};
use crate::process::output_bytes;
use anyhow::{Context, Result};
use fleet::HOST_SERIES;
use serde_json::Value;
use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Number of samples in a request.
const BATCH: u64 = 2000;

/// Time after the last request in which the server's work still counts.
const SETTLE: Duration = Duration::from_secs(3);

/// Timeout for the written samples to become visible to queries.
const VISIBLE_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    RemoteWrite,
    RemoteWriteZstd,
    Influx,
    Graphite,
    Otlp,
    OtlpJson,
}

use Protocol::*;

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    let Options { series, scrapes, .. } = *bench.options;
    let hosts = series.div_ceil(HOST_SERIES);
    for system in bench.turns() {
        let protocols: &[Protocol] = match system {
            System::Sarsen => &[RemoteWrite, RemoteWriteZstd, Influx, Graphite, Otlp, OtlpJson],
            System::Victoria => &[RemoteWrite, Influx, Graphite],
            _ => &[RemoteWrite],
        };
        for &protocol in protocols {
            let mut server = bench.start("protocols", system)?;
            // An older baseline has no Graphite listener.
            if system == System::Sarsen {
                server.restart_with(&format!("--graphite-listen=127.0.0.1:{}", server.graphite_port))?;
            }
            let Load { fleet, first } = Load::until_now(hosts * HOST_SERIES, 1 + scrapes)?;
            let write = |scrapes: Range<u64>| -> Result<f64> {
                for scrape in scrapes {
                    for from in (0..fleet.series).step_by(BATCH as usize) {
                        let series = from..fleet.series.min(from + BATCH);
                        send(
                            &server,
                            protocol,
                            &Scrape { fleet, series, number: first + scrape },
                            &bench.home,
                        )?;
                    }
                }
                std::thread::park_timeout(SETTLE);
                server.cpu_s()
            };
            let before = write(0..1)?;
            let after = write(1..1 + scrapes)?;

            // VictoriaMetrics answers a write before queries can see its samples.
            let sent = fleet.series * (1 + scrapes);
            let what = format!("return all {sent} samples of {protocol:?}");
            server.wait_until(&what, VISIBLE_WAIT_MAX, SETTLE, |server| Ok(count(server)? == sent))?;

            let measured = fleet.series * scrapes;
            table.add(&format!("{protocol:?}, samples/CPU-s"), system, measured as f64 / (after - before));
        }
    }
    Ok(())
}

fn send(server: &Server, protocol: Protocol, scrape: &Scrape, scratch: &Path) -> Result<()> {
    let protobuf = "Content-Type: application/x-protobuf\r\n";
    let encoded = |encoding| format!("{protobuf}Content-Encoding: {encoding}\r\n");
    let (path, headers, body) = match protocol {
        RemoteWrite => (
            "/api/v1/write",
            encoded("snappy"),
            snap::raw::Encoder::new().compress_vec(&scrape.remote_write())?,
        ),
        RemoteWriteZstd => {
            let file = scratch.join("body");
            std::fs::write(&file, scrape.remote_write())?;
            ("/api/v1/write", encoded("zstd"), output_bytes(Command::new("zstd").arg("-1c").arg(file))?)
        }
        Influx => ("/write", String::new(), scrape.influx()),
        Otlp => ("/v1/metrics", protobuf.to_owned(), scrape.otlp()),
        OtlpJson => ("/v1/metrics", "Content-Type: application/json\r\n".to_owned(), scrape.otlp_json()),
        Graphite => {
            // The server closes the connection when it has read all lines.
            let mut stream = TcpStream::connect(("127.0.0.1", server.graphite_port))?;
            stream.write_all(&scrape.graphite())?;
            stream.shutdown(std::net::Shutdown::Write)?;
            return Ok(std::io::copy(&mut stream, &mut std::io::sink()).map(drop)?);
        }
    };
    server.request("POST", path, &headers, &body).map(drop)
}

/// Returns the number of stored samples, extrapolated from one series of each host.
fn count(server: &Server) -> Result<u64> {
    let path = "/api/v1/query?nocache=1&query=sum(count_over_time(node_load1%5B1d%5D))";
    let answer: Value = serde_json::from_str(&server.call("GET", path)?)?;
    let count = answer.pointer("/data/result/0/value/1").and_then(Value::as_str);
    Ok(count.with_context(|| format!("no samples: {answer}"))?.parse::<u64>()? * HOST_SERIES)
}

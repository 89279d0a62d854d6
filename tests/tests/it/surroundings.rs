//! Tests of a node in a difficult environment: blocked log output, resource limits, signals and stalled clients.

use std::fs::{self, OpenOptions};
use std::io::{Read, Write, pipe};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tests::client::Client;
use tests::process::{BOUND, Process, Sarsen, binary, free_port, node};
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Series, v1};

fn folder() -> TempDir {
    tempfile::tempdir().expect("a temporary folder can be made")
}

fn write(client: &Client, series: &[Series]) -> Result<(), String> {
    let response = client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy())?;
    if response.status == 204 { Ok(()) } else { Err(format!("{}: {}", response.status, response.body)) }
}

fn sample(name: &str) -> [Series; 1] {
    [Series::named(name, "a", "b").sample(now_ms(), 1.0)]
}

/// Returns the value of an unlabelled counter or gauge from the node's `/metrics`.
fn metric(client: &Client, name: &str) -> f64 {
    let text = client.get("/metrics").expect("an answer").body;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in:\n{text}"))
}

fn with_errors(dir: &Path, errors: Stdio, arguments: &[&str]) -> Sarsen {
    let (port, mut command) = (free_port(), Command::new(binary()));
    node(&mut command, dir, port).args(arguments);
    let process = Process::start_with_errors("sarsen", &mut command, &dir.join("log"), errors);
    Sarsen::of(process, port).ready()
}

#[test]
fn a_log_that_cannot_be_written_ends_nothing_and_its_lines_are_counted() {
    let full = OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
    let (reader, closed) = pipe().expect("a pipe");
    drop(reader);
    for (what, errors) in [("a full disk", Stdio::from(full)), ("a reader that has ended", closed.into())] {
        let dir = folder();
        let mut sarsen = with_errors(dir.path(), errors, &[]);
        write(&sarsen.client, &sample("kept")).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(metric(&sarsen.client, "sarsen_log_lines_dropped_total") > 0.0, "{what}");
        assert!(sarsen.process.terminate().success(), "{what}");
    }
}

#[test]
fn a_reader_of_the_log_that_has_stopped_holds_nothing_up() {
    let (dir, (_reader, frozen)) = (folder(), pipe().expect("a pipe"));
    let mut sarsen = with_errors(dir.path(), frozen.into(), &["--log-level", "debug"]);
    // Each request logs a line, which eventually fills the pipe.
    until("lines to be dropped", BOUND, || {
        write(&sarsen.client, &sample("kept"))?;
        let dropped = metric(&sarsen.client, "sarsen_log_lines_dropped_total");
        if dropped > 0.0 { Ok(()) } else { Err("none yet".into()) }
    });
    write(&sarsen.client, &sample("kept")).unwrap();
    assert!(sarsen.process.terminate().success());
}

#[test]
fn idle_clients_leave_files_for_the_data() {
    let (dir, port) = (folder(), free_port());
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 256 && exec \"$0\" \"$@\""]).arg(binary());
    let log = dir.path().join("log");
    let process = Process::start("sarsen", node(&mut command, dir.path(), port), &log);
    let sarsen = Sarsen::of(process, port).ready();
    write(&sarsen.client, &sample("before")).unwrap();
    // Send a partial request, because the node closes a silent connection after ten seconds.
    let begin = |_| {
        let mut client = TcpStream::connect(("127.0.0.1", port)).expect("the kernel takes it");
        client.write_all(b"GET").expect("the kernel takes it");
        client
    };
    // Enough connections to exceed the file descriptor limit, but too few to overflow the listen backlog.
    let idle: Vec<TcpStream> = (0..300).map(begin).collect();
    // Write more than one WAL segment holds, so that the node must open a new file.
    let files = || {
        let names = fs::read_dir(dir.path().join("data/wal"))
            .expect("the log's folder")
            .map(|e| e.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".log")).count()
    };
    let before = files();
    for batch in 0..20 {
        let many = |k: i64| {
            let number = (batch * 300 + k).to_string();
            // A record stores equal labels once.
            let long = format!("{number:x<4000}");
            Series::new(&[("__name__", "many"), ("a", &long), ("b", &long), ("c", &long), ("k", &number)])
                .sample(now_ms(), 1.0)
        };
        // This reuses the connection of the first write, unless the node closed it to make room.
        write(&sarsen.client, &(0..300).map(many).collect::<Vec<_>>()).unwrap();
    }
    assert!(files() > before, "the log did not begin a file");
    drop(idle);
    write(&Client::new(port), &sample("after")).unwrap();
}

#[test]
fn queries_run_on_fewer_threads_when_no_more_can_be_started() {
    let (dir, port) = (folder(), free_port());
    // Root is exempt from the process limit. As root, run the node as another user, from a copy that user can execute.
    let (mut program, mut limit) = (binary(), Command::new("prlimit"));
    let somebody = (fs::metadata("/proc/self").expect("Linux has it").uid() == 0)
        .then(|| 1_000_000 + std::process::id());
    if somebody.is_some() {
        program = dir.path().join("sarsen");
        fs::copy(binary(), &program).expect("the binary can be copied");
        chown(dir.path(), somebody, somebody).expect("root may give folders away");
    }
    let mut command = Command::new(program);
    for command in [&mut command, &mut limit] {
        if let Some(id) = somebody {
            command.uid(id).gid(id);
        }
    }
    let log = dir.path().join("log");
    let process = Process::start("sarsen", node(&mut command, dir.path(), port), &log);
    let sarsen = Sarsen::of(process, port).ready();

    // Write enough samples for the query to be evaluated on several threads.
    let start = now_ms() / 1000 * 1000 - 1_000_000;
    let series = |k: i64| {
        let samples = 0..1000;
        samples.fold(Series::named("many", "k", &k.to_string()), |s, i| {
            s.sample(start + i * 1000, (k * i) as f64)
        })
    };
    write(&sarsen.client, &(0..100).map(series).collect::<Vec<_>>()).unwrap();
    let ask = || {
        let (from, to) = (start as f64 / 1e3, start as f64 / 1e3 + 1000.0);
        sarsen.client.range("sum(rate(many[1m]))", from, to, 1.0)
    };
    let before = ask().unwrap();
    assert!(!before.is_empty());

    let limited = limit.args(["--nproc=1", "--pid", &sarsen.process.pid().to_string()]).status();
    assert!(limited.expect("util-linux has prlimit").success());
    for _ in 0..3 {
        assert_eq!(ask().unwrap(), before);
    }
}

#[test]
fn a_hangup_reads_the_configuration_again() {
    let (dir, port) = (folder(), free_port());
    let file = dir.path().join("sarsen.yaml");
    let configure = |text: &str| fs::write(&file, text).expect("the file can be written");
    configure("limits:\n  query_timeout: 20s\n");
    let sarsen = Sarsen::start_with(dir.path(), port, &["--config", file.to_str().unwrap()]);
    let shows = |text: &str| {
        let config = sarsen.client.get("/api/v1/status/config").expect("an answer").body;
        if config.contains(text) { Ok(()) } else { Err(config) }
    };
    configure("zone: elsewhere\nlimits:\n  query_timeout: 7s\n");
    sarsen.process.signal(libc::SIGHUP);
    until("the new timeout", BOUND, || shows("query_timeout: \\\"7s"));
    sarsen.process.await_output("keys=zone");

    configure("limits:\n  query_timeout: soon\n");
    let reload = || sarsen.client.send("POST", "/-/reload", &[], &[]).expect("an answer");
    let refused = reload();
    assert!(refused.status == 500 && refused.body.contains("sarsen.yaml:2"), "{refused:?}");
    shows("query_timeout: \\\"7s").unwrap();
    configure("limits:\n  query_timeout: 8s\n");
    assert_eq!(reload().status, 200);
    shows("query_timeout: \\\"8s").unwrap();
}

#[test]
fn a_client_that_closes_its_half_behind_a_write_is_answered() {
    let dir = folder();
    let sarsen = Sarsen::start(dir.path());
    let mut stream = TcpStream::connect(("127.0.0.1", sarsen.port)).expect("a connection");
    stream.set_read_timeout(Some(BOUND)).expect("a time is no zero");
    let body = "half_closed 1\n";
    let head = format!(
        "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    // Send the request in a single write, so that the FIN arrives before the node handles the request.
    stream.write_all((head + body).as_bytes()).expect("it can be sent");
    stream.shutdown(Shutdown::Write).expect("it can be closed");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer and an end");
    assert!(answer.starts_with("HTTP/1.1 204 "), "{answer:?}");
}

#[test]
fn a_data_directory_in_memory_is_warned_of() {
    let dir = tempfile::tempdir_in("/dev/shm").expect("Linux has it");
    let sarsen = Sarsen::spawn(dir.path(), free_port(), &[]);
    until("a warning", BOUND, || {
        let output = sarsen.process.output();
        if output.contains("level=warn") && output.contains("tmpfs") { Ok(()) } else { Err(output) }
    });
}

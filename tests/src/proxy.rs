//! Reverse proxies: a load balancer, one that edits requests and cuts responses, and one that adds a path prefix, doubles
//! slashes and stalls some request bodies.

use crate::client::Client;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// One in this many requests is paused.
const PAUSED: usize = 20;

/// Maximum pause. It exceeds the database's timeout for a stalled request body.
const PAUSE: Duration = Duration::from_secs(12);

/// Request counters of the proxy.
#[derive(Debug, Default)]
pub struct Seen {
    /// Number of forwarded requests.
    pub requests: AtomicUsize,
    /// Number of requests that were paused in the middle of the body.
    pub paused: AtomicUsize,
}

/// Forwards requests to `address` under the path `prefix` until the process exits. Returns the port and the counters.
pub fn start(address: &str, prefix: &'static str) -> io::Result<(u16, &'static Seen)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let (address, seen) = (address.to_owned(), &*Box::leak(Box::<Seen>::default()));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let address = address.clone();
            // Errors are ignored, because the client reconnects.
            thread::spawn(move || pass_on(&client, &address, prefix, seen));
        }
    });
    Ok((port, seen))
}

fn pass_on(client: &TcpStream, address: &str, prefix: &str, seen: &Seen) -> io::Result<()> {
    let mut requests = BufReader::new(client);
    while let Some((mut head, length)) = read_head(&mut requests)? {
        let path = head[0].replacen(" /", &format!(" /{prefix}//"), 1).replacen(" HTTP/", "/ HTTP/", 1);
        head[0] = path.replace("/v1/", "/v1//");
        let mut body = vec![0; length];
        requests.read_exact(&mut body)?;
        // Use a new connection per request, because an early response leaves part of the body unread.
        let mut server = TcpStream::connect(address)?;
        let (first, rest) = body.split_at(length / 2);
        server.write_all(format!("{}Connection: close\r\n\r\n", head.concat()).as_bytes())?;
        server.write_all(first)?;
        if seen.requests.fetch_add(1, Ordering::Relaxed) % PAUSED == PAUSED / 2 {
            seen.paused.fetch_add(1, Ordering::Relaxed);
            // Send the rest of the body once the server has timed out or the pause has elapsed.
            server.set_read_timeout(Some(PAUSE))?;
            let _ = server.peek(&mut [0]);
            server.set_read_timeout(None)?;
        }
        // The write may fail if the server has already responded.
        let _ = server.write_all(rest);
        let mut answers = BufReader::new(&server);
        let Some((head, length)) = read_head(&mut answers)? else { return Ok(()) };
        let mut body = vec![0; length];
        answers.read_exact(&mut body)?;
        let head: String =
            head.into_iter().filter(|line| !line.to_lowercase().starts_with("connection:")).collect();
        (&mut &*client).write_all(&[head.as_bytes(), b"\r\n", &body].concat())?;
    }
    Ok(())
}

/// Forwards requests to `nodes` in turn, and closes the connection if a node fails or exceeds `timeout`. Returns the
/// port, and a delay for each request in milliseconds, which is 0 at first.
pub fn balance(nodes: &[Client], timeout: Duration) -> io::Result<(u16, &'static AtomicU64)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (port, delay_ms) = (listener.local_addr()?.port(), &*Box::leak(Box::<AtomicU64>::default()));
    let addresses: Vec<String> = nodes.iter().map(|node| node.base().replace("http://", "")).collect();
    let forward = move |mut client: &TcpStream, address: String| {
        let mut request = BufReader::new(client);
        let Some((head, length)) = read_head(&mut request)? else { return Ok(()) };
        let mut body = vec![0; length];
        request.read_exact(&mut body)?;
        thread::park_timeout(Duration::from_millis(delay_ms.load(Ordering::Relaxed)));
        let mut server = TcpStream::connect(address)?;
        server.set_read_timeout(Some(timeout))?;
        server.write_all(&[head.concat().as_bytes(), b"Connection: close\r\n\r\n", &body].concat())?;
        io::copy(&mut server, &mut client).map(drop)
    };
    thread::spawn(move || {
        for (client, address) in listener.incoming().flatten().zip(addresses.into_iter().cycle()) {
            thread::spawn(move || forward(&client, address));
        }
    });
    Ok((port, delay_ms))
}

/// Forwards requests to `server` until the process exits, and returns its own URL. `edit` gets the request line and may
/// change the body. It returns the number of response bytes to pass on, or 0 to drop the request.
pub fn tamper(server: &Client, edit: impl Fn(&str, &mut Vec<u8>) -> u64 + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let address = server.base().replace("http://", "");
    let forward = move |mut client: &TcpStream| {
        let mut request = BufReader::new(client);
        let Some((mut head, length)) = read_head(&mut request)? else { return Ok(0) };
        let mut body = vec![0; length];
        request.read_exact(&mut body)?;
        let limit @ 1.. = edit(&head[0], &mut body) else { return Ok(0) };
        head.retain(|line| !line.to_lowercase().starts_with("content-length:"));
        head.push(format!("Content-Length: {}\r\nConnection: close\r\n\r\n", body.len()));
        let mut server = TcpStream::connect(&address)?;
        server.write_all(&[head.concat().as_bytes(), &body].concat())?;
        io::copy(&mut server.take(limit), &mut client)
    };
    // Errors are ignored, because the client sees them too.
    thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(forward(&client))));
    url
}

/// Reads an HTTP head. Returns its lines without the final empty line, and the content length.
pub fn read_head(from: &mut impl BufRead) -> io::Result<Option<(Vec<String>, usize)>> {
    let (mut lines, mut length) = (Vec::new(), 0);
    loop {
        let mut line = String::new();
        if from.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        if line == "\r\n" {
            return Ok(Some((lines, length)));
        }
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
        lines.push(line);
    }
}

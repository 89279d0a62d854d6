//! A proxy in front of an S3 server that records the requests, and can hold or refuse those for blocks.

use crate::proxy::read_head;
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// The treatment of requests for blocks.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Mode {
    #[default]
    Forward,
    /// It gets no answer.
    Hang,
    /// A download gets the error of an archived object.
    Archive,
}

#[derive(Clone, Default)]
pub struct Gateway(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    mode: Mode,
    requests: Vec<Request>,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path: String,
    /// Size of the requested range, if there is one.
    pub range_bytes: Option<u64>,
}

impl Request {
    fn parse(head: &[String]) -> Option<Request> {
        let mut words = head.first()?.split(' ').map(str::to_owned);
        let range_bytes = head.iter().find_map(|line| {
            let (first, last) = line.trim().strip_prefix("range: bytes=")?.split_once('-')?;
            Some(last.parse::<u64>().ok()? + 1 - first.parse::<u64>().ok()?)
        });
        Some(Request { method: words.next()?, path: words.next()?, range_bytes })
    }
}

impl Gateway {
    /// Forwards connections to the server at `url` until the process exits. Returns the gateway's URL.
    pub fn start(&self, url: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port can be bound");
        let own = format!("http://{}", listener.local_addr().expect("a listener has an address"));
        let gateway = self.clone();
        let address = url.trim_start_matches("http://").to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let gateway = gateway.clone();
                let address = address.clone();
                // The client sees any error too.
                thread::spawn(move || gateway.serve(&client, &address));
            }
        });
        own
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread has panicked")
    }

    pub fn set_mode(&self, mode: Mode) {
        self.state().mode = mode;
    }

    /// Returns the requests since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state().requests)
    }

    fn serve(&self, mut client: &TcpStream, address: &str) -> io::Result<()> {
        let mut server = TcpStream::connect(address)?;
        let mut from_server = server.try_clone()?;
        let mut to_client = client.try_clone()?;
        server.set_nodelay(true).and(client.set_nodelay(true))?;
        thread::spawn(move || {
            io::copy(&mut from_server, &mut to_client).and(to_client.shutdown(Shutdown::Both))
        });

        let mut reader = BufReader::new(client);
        while let Some((head, length)) = read_head(&mut reader)? {
            let request = Request::parse(&head).ok_or(io::ErrorKind::InvalidData)?;
            let mode = if request.path.ends_with(".block") { self.state().mode } else { Mode::Forward };
            let is_download = request.method == "GET";
            self.state().requests.push(request);

            match mode {
                Mode::Hang => {}
                Mode::Archive if is_download => {
                    let body = "<Error><Code>InvalidObjectState</Code></Error>";
                    write!(client, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
                }
                _ => {
                    server.write_all(format!("{}\r\n", head.concat()).as_bytes())?;
                    io::copy(&mut reader.by_ref().take(length as u64), &mut server)?;
                }
            }
        }
        server.shutdown(Shutdown::Both)
    }
}

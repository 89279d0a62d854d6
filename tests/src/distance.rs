//! A TCP proxy that delays all data, like a long network path.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The adjustable round trip of a group of proxies.
#[derive(Clone, Default)]
pub struct Distance {
    round_trip_ms: Arc<AtomicU64>,
}

impl Distance {
    pub fn set_round_trip(&self, ms: u64) {
        self.round_trip_ms.store(ms, Ordering::Relaxed);
    }

    /// Forwards connections to `address` until the process exits. Returns the proxy's address.
    pub fn proxy(&self, address: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port can be bound");
        let own = listener.local_addr().expect("a listener has an address").to_string();
        let (distance, address) = (self.clone(), address.to_owned());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // On an error the connection closes, and the client reconnects.
                let _ = distance.connect(&client, &address);
            }
        });
        own
    }

    fn connect(&self, client: &TcpStream, address: &str) -> io::Result<()> {
        let server = TcpStream::connect(address)?;
        self.forward(client.try_clone()?, server.try_clone()?)?;
        self.forward(server, client.try_clone()?)
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;
        let ((sender, queue), round_trip_ms) = (mpsc::channel(), self.round_trip_ms.clone());
        thread::spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                let due = Instant::now() + Duration::from_millis(round_trip_ms.load(Ordering::Relaxed) / 2);
                let _ = sender.send((due, buffer[..count].to_vec()));
            }
        });
        thread::spawn(move || {
            let _ = queue.iter().try_for_each(|(due, bytes)| {
                while let Some(delay) = due.checked_duration_since(Instant::now()) {
                    thread::park_timeout(delay);
                }
                to.write_all(&bytes)
            });
            to.shutdown(Shutdown::Both)
        });
        Ok(())
    }
}

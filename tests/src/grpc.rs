//! Just enough HTTP/2 (RFC 9113 and 7541) and gRPC to make a call with arbitrary headers and bytes, and detect its end.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const BOUND: Duration = Duration::from_secs(10);
/// Timeout for a refusal, which exceeds the time for which a write waits for a leader.
const REFUSAL_BOUND: Duration = Duration::from_secs(30);
/// Maximum payload of an HTTP/2 frame, unless the receiver's settings allow more.
const FRAME_BYTES_MAX: usize = 16_384;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The only call on a connection.
pub struct Call(TcpStream);

impl Call {
    /// Connects to `address`, and calls the method at `path` with further `headers`.
    pub fn begin(address: &str, path: &str, headers: &[(&str, &str)]) -> io::Result<Call> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(BOUND))?;
        stream.set_write_timeout(Some(BOUND))?;
        let required = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", address),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
        ];
        let mut out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        frame(&mut out, SETTINGS, 0, 0, &[]);
        frame(&mut out, HEADERS, END_HEADERS, 1, &header_block(&[&required, headers].concat()));
        stream.write_all(&out)?;
        Ok(Call(stream))
    }

    /// Sends `message` with a declared length of `announced` bytes.
    pub fn send(&mut self, message: &[u8], announced: usize) -> io::Result<()> {
        // gRPC framing: compression flag (0), length, payload.
        let mut body = vec![0];
        body.extend_from_slice(&u32::try_from(announced).expect("a length").to_be_bytes());
        body.extend_from_slice(message);
        let mut out = Vec::new();
        for part in body.chunks(FRAME_BYTES_MAX) {
            frame(&mut out, DATA, 0, 1, part);
        }
        self.0.write_all(&out)
    }

    /// Ends the request.
    pub fn finish(&mut self) -> io::Result<()> {
        let mut out = Vec::new();
        frame(&mut out, DATA, END_STREAM, 1, &[]);
        self.0.write_all(&out)
    }

    /// Waits until the server ends the stream or closes the connection.
    pub fn await_end(mut self) -> io::Result<()> {
        while let Some((kind, flags)) = self.next_frame()? {
            let ends = matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0;
            if ends || kind == RESET || kind == GOAWAY {
                break;
            }
        }
        Ok(())
    }

    /// Waits until the server asks for the connection to be closed.
    pub fn await_goaway(mut self) -> io::Result<()> {
        self.0.set_read_timeout(Some(REFUSAL_BOUND))?;
        while self.next_frame()?.ok_or(io::ErrorKind::UnexpectedEof)?.0 != GOAWAY {}
        Ok(())
    }

    /// Returns the type and the flags of the next frame, or `None` if the server has closed the connection.
    fn next_frame(&mut self) -> io::Result<Option<(u8, u8)>> {
        let mut head = [0; 9];
        match self.0.read_exact(&mut head) {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                return Err(error);
            }
            Err(_) => return Ok(None),
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        io::copy(&mut Read::by_ref(&mut self.0).take(u64::from(length)), &mut io::sink())?;
        Ok(Some((head[3], head[4])))
    }
}

fn header_block(headers: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in headers {
        // HPACK: a literal header field without indexing, with a new name and no Huffman coding.
        block.push(0);
        for text in [name, value] {
            assert!(text.len() < 127, "a length of one byte");
            block.push(text.len() as u8);
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

//! The framing of HTTP requests and responses.

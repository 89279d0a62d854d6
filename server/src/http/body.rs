//! Receives request bodies with limits on size, memory and time.

use super::Rejected;
use super::error::ApiError;
use crate::memory::reserve_body;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use database::Resources;
use model::{Account, Reservation};
use std::pin::Pin;
use std::time::Duration;
use tokio::time::Instant;

/// Grace period before the minimum upload rate is enforced.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub struct Bounds<'a> {
    pub bytes_max: u64,
    /// Configuration key of `bytes_max`, for error messages.
    pub key: &'static str,
    /// Minimum average upload rate after the grace period, in bytes per second.
    pub rate_min: u64,
    pub account: &'a Account,
    /// For a write, which waits for memory instead of failing at once.
    pub waits_in: Option<&'a Resources>,
}

/// A streaming request body that fails if the sender is slower than the minimum rate.
pub struct Incoming {
    body: Body,
    rate_min: u64,
    started: Instant,
    received: u64,
}

impl Incoming {
    /// Wraps `body` and starts the grace period. `rate_min` is in bytes per second.
    pub fn new(body: Body, rate_min: u64) -> Incoming {
        Incoming { body, rate_min, started: Instant::now(), received: 0 }
    }

    /// Returns the next chunk, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        let seconds = self.received / self.rate_min.max(1);
        let deadline = self.started + GRACE + Duration::from_secs(seconds.min(86_400));
        loop {
            let frame = std::future::poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx));
            let frame = match tokio::time::timeout_at(deadline, frame).await {
                Err(_) => return Err(too_slow(self.rate_min)),
                Ok(None) => return Ok(None),
                Ok(Some(Err(e))) => {
                    return Err(ApiError::busy(format!("the request body was interrupted: {e}"), 1));
                }
                Ok(Some(Ok(frame))) => frame,
            };
            if let Ok(data) = frame.into_data() {
                self.received += data.len() as u64;
                return Ok(Some(data));
            }
        }
    }
}

/// Reads a whole body into `into`. The reservation counts its memory; keep it as long as the bytes.
///
/// Memory is reserved as bytes arrive, so an inflated `Content-Length` cannot exhaust it.
pub async fn receive(
    headers: &HeaderMap,
    body: Body,
    into: &mut Vec<u8>,
    bounds: Bounds<'_>,
) -> Result<Reservation, ApiError> {
    let too_large =
        |got| ApiError::too_large("bytes of the request's body", bounds.key, bounds.bytes_max, got);
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    if let Some(bytes) = announced.filter(|&bytes| bytes > bounds.bytes_max) {
        return Err(too_large(bytes));
    }
    into.clear();
    let mut memory = bounds.account.charge(0);
    let mut incoming = Incoming::new(body, bounds.rate_min);
    while let Some(data) = incoming.next().await? {
        let len = (into.len() + data.len()) as u64;
        if len > bounds.bytes_max {
            return Err(too_large(len));
        }
        if len > memory.bytes() {
            // Reserve up to the announced length, but at most twice the bytes received. This keeps waits rare without
            // trusting the header.
            let wanted = announced.unwrap_or(bounds.bytes_max).min(len * 2).max(len);
            match bounds.waits_in {
                Some(resources) => reserve_body(resources, &mut memory, wanted).await?,
                None => memory.resize(wanted)?,
            }
            into.reserve_exact(wanted as usize - into.len());
        }
        into.extend_from_slice(&data);
    }
    Ok(memory)
}

/// Returns a retryable 503 error. Senders drop data on a 4xx, which a network problem must not cause.
fn too_slow(rate_min: u64) -> ApiError {
    let text =
        format!("the request body arrived slower than {rate_min} bytes per second (`limits.body_rate_min`)");
    ApiError::busy(text, 1).by(Rejected("limits.body_rate_min"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::StatusCode;

    fn bounds(account: &Account) -> Bounds<'_> {
        Bounds { bytes_max: 1000, key: "limits.x", rate_min: 1024, account, waits_in: None }
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_refused_whether_announced_or_not() {
        let mut into = Vec::new();
        let mut headers = HeaderMap::new();
        let body = || Body::from(vec![7u8; 1001]);
        let error = receive(&headers, body(), &mut into, bounds(&Account::default())).await.unwrap_err();
        assert_eq!(error.status(), StatusCode::PAYLOAD_TOO_LARGE);
        headers.insert(header::CONTENT_LENGTH, 2_000_000_000u32.into());
        let error =
            receive(&headers, Body::empty(), &mut into, bounds(&Account::default())).await.unwrap_err();
        assert!(
            error.message.contains("limits.x") && error.message.contains("2000000000"),
            "{}",
            error.message
        );
        assert_eq!(into.capacity(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_comes_times_out() {
        let never = axum::body::Body::new(Stalled);
        let error = receive(&HeaderMap::new(), never, &mut Vec::new(), bounds(&Account::default()))
            .await
            .unwrap_err();
        assert_eq!((error.status(), error.retry_after_s), (StatusCode::SERVICE_UNAVAILABLE, Some(1)));
    }

    struct Stalled;

    impl axum::body::HttpBody for Stalled {
        type Data = bytes::Bytes;
        type Error = std::convert::Infallible;
        fn poll_frame(
            self: std::pin::Pin<&mut Self>,
            _: &mut std::task::Context<'_>,
        ) -> std::task::Poll<Option<Result<hyper::body::Frame<bytes::Bytes>, Self::Error>>> {
            std::task::Poll::Pending
        }
    }

    #[tokio::test]
    async fn memory_of_bodies_is_counted_while_they_are_held() {
        let (account, mut into) = (Account::default(), Vec::new());
        let memory =
            receive(&HeaderMap::new(), Body::from("abc"), &mut into, bounds(&account)).await.unwrap();
        assert_eq!((into.as_slice(), account.used()), (&b"abc"[..], into.capacity() as u64));
        drop(memory);
        assert_eq!(account.used(), 0);
    }
}

//! OTLP over gRPC, on a port of its own with the TLS settings and credentials of the HTTP port.
//!
//! A call is received like the body of any other write, and not by `tonic::server::Grpc`. That allocates the declared
//! length and decompresses on the runtime's thread before a codec sees the message, so the ledger could not refuse
//! either. It also answers an oversized message with `OUT_OF_RANGE`, which OTLP senders retry.

use super::attempt::Attempt;
use super::error::ApiError;
use super::params::Params;
use super::serve::{self, Options};
use super::socket::Client;
use super::warning::Warning;
use super::write::{Failure, text};
use super::{access, count, otlp};
use crate::app::App;
use crate::security::accounts::Role;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ingest::Refusal;
use ingest::compression::Compression;
use ingest::otlp::Format;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Status;

const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// Serves like [`serve::serve`].
pub async fn serve(
    listener: TcpListener,
    app: Arc<App>,
    options: Options,
    stop: impl Future<Output = ()>,
) -> usize {
    let unknown = async || Status::unimplemented("this port accepts only OTLP metrics").into_http::<Body>();
    let router = Router::new().route(EXPORT, post(export)).fallback(unknown).with_state(app);
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(options.idle_timeout);
    let connection = |stream, from: std::net::SocketAddr, leave: serve::Leave| {
        let (builder, options) = (builder.clone(), options.clone());
        let router = TowerToHyperService::new(router.clone());
        async move {
            let mut leave = std::pin::pin!(leave.requested());
            let opening = serve::open(stream, from.ip(), Client::default(), Some(b"h2"), &options);
            let (socket, caller) = tokio::select! {
                opened = timeout(options.header_timeout, opening) => opened??,
                () = &mut leave => return Ok(()),
            };
            // HTTP/2 has no `Connection: close`, so that header ends the connection from here.
            let closing = Arc::new(Notify::new());
            let close = closing.clone();
            let service = service_fn(move |mut request: Request<Incoming>| {
                request.extensions_mut().insert(caller.clone());
                let answering = router.call(request);
                let close = close.clone();
                async move {
                    let mut response = answering.await?;
                    if response.headers_mut().remove(header::CONNECTION).is_some() {
                        close.notify_one();
                    }
                    Ok::<_, Infallible>(response)
                }
            });
            let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(socket), service));
            tokio::select! {
                ended = &mut connection => return Ok(ended?),
                () = &mut leave => {}
                () = closing.notified() => {}
            }
            connection.as_mut().graceful_shutdown();
            // A graceful end of HTTP/2 needs the client's answer.
            Ok(timeout(options.shutdown_timeout, connection).await??)
        }
    };
    serve::accept(listener, &options, stop, connection).await
}

async fn export(State(app): State<Arc<App>>, mut request: Request<Body>) -> Response {
    let warning = Warning::default();
    request.extensions_mut().insert(warning.clone());
    let attempt = Attempt::begin(&mut request);
    let answer = async {
        match receive(&app, request).await {
            Ok(message) => success(&message),
            Err(failure) => {
                failure.respond_with(|reply| Status::new(otlp::code(reply), &reply.body).into_http())
            }
        }
    };
    // The metrics count the status that HTTP would have had.
    let mut response = count(&app, EXPORT, answer).await;
    warning.report(&app.metrics, EXPORT, &mut response);
    if let Some(attempt) = attempt {
        attempt.finish(&app, &response).await;
    }
    *response.status_mut() = StatusCode::OK;
    response
        .headers_mut()
        .insert("grpc-accept-encoding", HeaderValue::from_static("gzip,zstd,snappy,deflate"));
    response
}

async fn receive(app: &App, request: Request<Body>) -> Result<Vec<u8>, Failure> {
    let (mut parts, body) = request.into_parts();
    access::Access::Namespaced(Role::Write).admit(app, &mut parts).await?;
    if !matches!(
        text(&parts.headers, header::CONTENT_TYPE),
        Some("application/grpc" | "application/grpc+proto")
    ) {
        return Err(ApiError::bad_data("expected `Content-Type: application/grpc`").into());
    }
    let compression = Compression::declared(text(&parts.headers, HeaderName::from_static("grpc-encoding")))?;
    otlp::export(app, &parts, &Params::default(), body, Format::Protobuf, |body| {
        match body.split_first_chunk() {
            Some((&[flag @ (0 | 1), a, b, c, d], message))
                if u32::from_be_bytes([a, b, c, d]) as usize == message.len() =>
            {
                Ok((message, compression.filter(|_| flag == 1)))
            }
            _ => Err(Refusal::new(400, "the call does not consist of one complete gRPC message")),
        }
    })
    .await
}

fn success(message: &[u8]) -> Response {
    let frame = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), message].concat());
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from(0))]);
    let body = Full::new(frame).with_trailers(std::future::ready(Some(Ok(trailers))));
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    response
}

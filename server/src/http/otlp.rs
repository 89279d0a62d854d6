//! OTLP over HTTP, and the handling that it shares with [`super::grpc`].

use super::params::Params;
use super::write::{self, Failure, RequestWriter, text};
use crate::app::App;
use crate::config::{Config, OtlpDelta, TranslationStrategy};
use crate::log::Throttle;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Request, header};
use axum::response::{IntoResponse, Response};
use ingest::compression::{self, Compression};
use ingest::otlp::{self, DeltaPolicy, Export, Format};
use ingest::{Refusal, Reply};
use model::Batch;
use std::sync::Arc;
use tonic::Code;

/// The size of requests that the specification recommends to accept.
const REQUEST_BYTES: usize = 64 << 20;

/// `POST /api/v1/otlp/v1/metrics`
pub async fn metrics(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    let (parts, body) = request.into_parts();
    let format = Format::of(text(&parts.headers, header::CONTENT_TYPE));
    let outcome = async {
        let params = Params::of_url(&parts)?;
        let compression = Compression::declared(text(&parts.headers, header::CONTENT_ENCODING))?;
        export(&app, &parts, &params, body, format.clone()?, |body| Ok((body, compression))).await
    };
    let (outcome, format) = (outcome.await, format.unwrap_or(Format::Json));
    let content_type = [(header::CONTENT_TYPE, format.content_type())];
    match outcome {
        Ok(response) => (content_type, response).into_response(),
        Err(failure) => failure.respond_with(|reply| {
            (content_type, format.status(code(reply) as u8, &reply.body)).into_response()
        }),
    }
}

/// Returns the gRPC status code for an error.
pub(super) fn code(reply: &Reply) -> Code {
    match reply.status {
        400 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        413 => Code::ResourceExhausted,
        415 => Code::Unimplemented,
        503 => Code::Unavailable,
        _ => Code::Internal,
    }
}

/// Stores a request, and returns the encoded response. `unframe` finds the message in the body.
///
/// A request fails if none of its points is stored, because several SDKs do not log a partial success.
pub(super) async fn export(
    app: &App,
    request: &Parts,
    params: &Params,
    body: Body,
    format: Format,
    unframe: impl Fn(&[u8]) -> Result<(&[u8], Option<Compression>), Refusal> + Sync,
) -> Result<Vec<u8>, Failure> {
    static WARNINGS: Throttle = Throttle::new();
    let mut writer = RequestWriter::open(app, request, params, &write::PARAMS, Vec::new())?;
    // A sender drops a request that is too large, so the default limits are raised where the memory allows it.
    let defaults = ingest::Limits::default();
    let raise = |limit: usize, default| {
        if limit == default {
            limit.max(REQUEST_BYTES.min(app.resources.ledger.budget() as usize / 32))
        } else {
            limit
        }
    };
    writer.body_bytes_max = raise(writer.body_bytes_max as usize, defaults.body_bytes_max) as u64;
    let (options, mut export) = (options(&app.config), Export::default());
    let mut deltas_memory = writer.ticket.scope.account.charge(0);
    let decode = |body: &[u8], batch: &mut Batch, key, limits: &ingest::Limits| {
        let limits = &ingest::Limits {
            decoded_bytes_max: raise(limits.decoded_bytes_max, defaults.decoded_bytes_max),
            ..limits.clone()
        };
        let (message, compression) = unframe(body)?;
        let message = compression::decompress(message, compression, limits)?;
        let decoded;
        (decoded, export) = otlp::decode(&message, format, &options, batch, key, limits)?;
        deltas_memory.set(export.deltas.batch.memory() as u64);
        Ok(decoded)
    };
    let mut stored = writer.store_body(app, &request.headers, body, None, write::may_expand, decode).await?;
    if !export.deltas.batch.series.is_empty() {
        stored.add(writer.db.writes.write_deltas(&writer.ticket, export.deltas).await?);
        writer.progress.stored(&stored);
    }
    if let Some(problem) = stored.problems.messages().first() {
        if WARNINGS.admits() {
            tracing::warn!(first = problem.message, "OTLP points were rejected");
        }
        if stored.written.samples + stored.written.histograms == 0 {
            return Err(Refusal::new(400, stored.problems.text_within(otlp::MESSAGE_BYTES_MAX)).into());
        }
    }
    Ok(format.response(&stored, export.points))
}

fn options(config: &Config) -> otlp::Options<'_> {
    let (escape_names, add_suffixes) = match config.otlp_translation_strategy {
        TranslationStrategy::EscapingWithSuffixes => (true, true),
        TranslationStrategy::Escaping => (true, false),
        TranslationStrategy::Suffixes => (false, true),
        TranslationStrategy::None => (false, false),
    };
    otlp::Options {
        escape_names,
        add_suffixes,
        promote_resource_attributes: &config.otlp_promote_resource_attributes.0,
        keep_identifying_resource_attributes: config.otlp_keep_identifying_resource_attributes,
        promote_scope_metadata: config.otlp_promote_scope_metadata,
        convert_histograms_to_nhcb: config.otlp_convert_histograms_to_nhcb,
        delta: match config.otlp_delta {
            OtlpDelta::Refuse => DeltaPolicy::Refuse,
            OtlpDelta::Sum => DeltaPolicy::Sum,
            OtlpDelta::Keep => DeltaPolicy::Keep,
        },
    }
}

//! Decides which namespaces a request addresses, from its path, its `X-Scope-OrgID` and its credentials.

use super::Rejected;
use super::error::{ApiError, Kind};
use crate::app::App;
use crate::security::accounts::{Bound, Role};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use database::Tenancy;
use database::namespace::DEFAULT;
use std::borrow::Cow;
use std::convert::Infallible;

pub const HEADER: &str = "x-scope-orgid";
/// Headers that name a tenant in Mimir, Thanos and VictoriaMetrics, and their values for no tenant.
pub const TENANT_HEADERS: [&str; 4] = [HEADER, "thanos-tenant", "accountid", "projectid"];
const DEFAULT_TENANTS: [&str; 4] = [DEFAULT, "default-tenant", "0", ""];

/// Request extension with the `NAME` of a path that began with `/ns/NAME`.
#[derive(Clone)]
pub struct InPath(pub String);

/// Splits a path that begins with `/ns/NAME` into the name and the path of the route.
pub fn split_path(path: &str) -> Option<(InPath, &str)> {
    let rest = path.strip_prefix("/ns/")?;
    let (name, route) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    Some((InPath(percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()), route))
}

/// Request extension with the namespaces that an admitted request names and may reach.
#[derive(Clone, Debug, Default)]
pub struct Addressed {
    /// One name, or several separated by `|`.
    named: Option<String>,
    /// Whether the name is that in [`HEADER`].
    pub is_by_header: bool,
    pub bound: Bound,
}

fn forbidden(text: impl Into<String>) -> ApiError {
    ApiError::new(Kind::Forbidden, text).by(Rejected("forbidden"))
}

/// Fails if a request would reach `default`, although a header shows that it is meant for a tenant.
fn check_ignored_headers(app: &App, request: &Parts, role: Role) -> Result<(), ApiError> {
    for (header, value) in request.headers.iter().filter(|(name, _)| TENANT_HEADERS.contains(&name.as_str()))
    {
        let name = String::from_utf8_lossy(value.as_bytes());
        let catalog = &app.database()?.catalog;
        // Without tenants, these headers are left over from another database, and mimirtool always sends one.
        let is_meant = catalog.tenancy() != Tenancy::Off || role == Role::Admin && catalog.has(&name);
        if is_meant && !DEFAULT_TENANTS.contains(&&*name) {
            return Err(ApiError::bad_data(format!(
                "the header `{header}` is ignored, so this request would reach `{DEFAULT}`; name the namespace with the path prefix /ns/NAME, or with `X-Scope-OrgID` after `sarsen ns tenancy known`"
            )));
        }
    }
    Ok(())
}

impl Addressed {
    pub fn of(request: &Parts) -> Cow<'_, Addressed> {
        request.extensions.get().map_or_else(Cow::default, Cow::Borrowed)
    }

    /// Addresses a request that names no namespace.
    pub fn bound_to(bound: Bound) -> Addressed {
        Addressed { bound, ..Addressed::default() }
    }

    /// Checks the names in a request against each other and against the credentials. `is_namespaced` says that the route
    /// shows and changes nothing outside the request's namespaces.
    pub fn admit(
        app: &App,
        request: &Parts,
        bound: Bound,
        role: Role,
        is_namespaced: bool,
    ) -> Result<Addressed, ApiError> {
        let in_path = request.extensions.get::<InPath>().map(|InPath(name)| name.as_str());
        let tenancy = match (request.headers.contains_key(HEADER), app.database()) {
            (true, Ok(db)) => db.catalog.tenancy(),
            // The meaning of the header is not known yet.
            (true, Err(starting)) if is_namespaced => return Err(starting),
            _ => Tenancy::Off,
        };
        let values = request.headers.get_all(HEADER).iter().filter(|_| tenancy != Tenancy::Off);
        let values: Vec<_> = values.map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let named = in_path.or(values.first().map(|value| &**value));
        if values.iter().any(|value| Some(&**value) != named) {
            return Err(forbidden(
                "the request names different namespaces in its path and its `X-Scope-OrgID` headers",
            ));
        }
        if !is_namespaced && bound.is_some() {
            return Err(forbidden(
                "this route covers all namespaces, and these credentials are bound to some",
            ));
        }
        if !is_namespaced && named.is_some() {
            return Err(forbidden(
                "this route covers all namespaces; call it without /ns/NAME and `X-Scope-OrgID`",
            ));
        }
        for name in named.into_iter().flat_map(|names| names.split('|')) {
            model::namespace::check_name(name).map_err(ApiError::bad_data)?;
            if bound.as_ref().is_some_and(|bound| !bound.iter().any(|own| own == name)) {
                return Err(forbidden(format!(
                    "these credentials lack the role `{}` in the namespace `{name}`",
                    role.word()
                )));
            }
        }
        if is_namespaced && named.is_none() && bound.is_none() {
            check_ignored_headers(app, request, role)?;
        }
        Ok(Addressed { named: named.map(str::to_owned), is_by_header: !values.is_empty(), bound })
    }

    /// Returns the namespace of a request for series: the named one, the only one of its credentials, or `default`.
    pub fn namespace(&self) -> Result<Cow<'static, str>, ApiError> {
        match (&self.named, self.bound.as_deref()) {
            (Some(name), _) | (None, Some([name])) => Ok(name.clone().into()),
            (None, Some(bound)) if !bound.iter().any(|name| name == DEFAULT) => Err(forbidden(
                "these credentials are bound to several namespaces, or to none; name one with the path prefix /ns/NAME",
            )),
            (None, _) => Ok(DEFAULT.into()),
        }
    }

    /// Returns the namespaces that a list may show, or `None` for all.
    pub fn visible(&self) -> Option<Vec<String>> {
        let named = self.named.as_ref().map(|names| names.split('|').map(str::to_owned).collect());
        named.or_else(|| self.bound.as_deref().map(<[String]>::to_vec))
    }
}

impl<S: Sync> FromRequestParts<S> for Addressed {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Addressed, Infallible> {
        Ok(Addressed::of(parts).into_owned())
    }
}

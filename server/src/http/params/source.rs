//! Collects the parameters of a request from its URL and its body.
//!
//! The body is read for every method, and JSON is recognized by its content, because `curl -d` declares every body as
//! a form. JSON is flattened: an array repeats its name, and `{"a":{"b":1}}` is `a.b=1`.

use super::{PARAMS_MAX, Params, check_count};
use crate::app::App;
use crate::http::body::{self, Bounds};
use crate::http::error::ApiError;
use crate::http::{scope, target};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, header};
use database::block_if;
use model::Account;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// Maximum number of values in a JSON body. Each value gets a copy of its name.
const JSON_VALUES_MAX: usize = 10_000;
const JSON_NAME_BYTES_MAX: usize = 256;

/// Size above which a body is not parsed between other requests.
const LARGE_BYTES: usize = 256 << 10;

const PARAMS: &str = "parameters in one request";

impl Params {
    /// Parses a query string or a URL-encoded form.
    pub(super) fn decode(text: &[u8]) -> Result<Params, ApiError> {
        let pairs: Vec<_> = form_urlencoded::parse(text).into_owned().take(PARAMS_MAX + 1).collect();
        check_count(PARAMS, pairs.len(), PARAMS_MAX).map(|()| Params(pairs))
    }

    /// Returns the parameters in the URL, for routes whose body is data.
    pub fn of_url(request: &Parts) -> Result<Params, ApiError> {
        Params::decode(target::query(&request.extensions, &request.uri).as_bytes())
    }

    /// Returns the parameters in the URL and the body. As in Go, a declared form of a `POST` or `PUT` takes precedence.
    pub async fn receive(
        app: &App,
        request: &Parts,
        body: Body,
        account: &Account,
    ) -> Result<Params, ApiError> {
        let limits = &app.config.limits;
        let bounds = Bounds {
            bytes_max: limits.query_form_bytes_max.0,
            key: "limits.query_form_bytes_max",
            rate_min: limits.body_rate_min.0,
            account,
            waits_in: None,
        };
        let mut bytes = Vec::new();
        let _body = body::receive(&request.headers, body, &mut bytes, bounds).await?;
        // Each byte is copied, and may become a replacement character of three bytes.
        let _values = account.reserve(3 * bytes.len() as u64)?;
        let is_large = bytes.len() > LARGE_BYTES;
        let kind = request.headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        let kind = kind.unwrap_or_default();
        let is = |media: &str| kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(media);
        let is_multipart = is("multipart/form-data");
        let body = match bytes.trim_ascii_start() {
            [] => Params::default(),
            [b'{', ..] => block_if(is_large, || json(&bytes))?,
            _ if is_multipart => multipart(kind, &bytes).await?,
            _ => block_if(is_large, || Params::decode(&bytes))?,
        };
        let url = Params::of_url(request)?;
        scope::refuse_widening(&url, &body)?;
        let is_form = (is_multipart || is("application/x-www-form-urlencoded"))
            && [Method::POST, Method::PUT].contains(&request.method);
        let (mut first, second) = if is_form { (body, url) } else { (url, body) };
        first.0.extend(second.0);
        Ok(first)
    }
}

/// Parses a multipart form, as sent by `curl -F`.
async fn multipart(kind: &str, body: &[u8]) -> Result<Params, ApiError> {
    let wrong = |error: multer::Error| ApiError::bad_data(format!("the form cannot be read: {error}"));
    let boundary = multer::parse_boundary(kind).map_err(wrong)?;
    let mut parts = multer::Multipart::with_reader(body, boundary);
    let mut pairs = Vec::new();
    while let Some(part) = parts.next_field().await.map_err(wrong)? {
        let name = part.name().unwrap_or_default().to_owned();
        pairs.push((name, part.text().await.map_err(wrong)?));
        check_count(PARAMS, pairs.len(), PARAMS_MAX)?;
    }
    Ok(Params(pairs))
}

fn json(body: &[u8]) -> Result<Params, ApiError> {
    let (mut pairs, mut json) = (Vec::new(), serde_json::Deserializer::from_slice(body));
    let parsed = Flatten { name: None, into: &mut pairs }.deserialize(&mut json).and_then(|()| json.end());
    parsed.map_err(|error| ApiError::bad_data(format!("the body cannot be read as JSON: {error}")))?;
    Ok(Params(pairs))
}

/// Appends one JSON value as parameters. Unlike a map, this keeps repeated keys, so that conflicts can be refused.
struct Flatten<'a> {
    /// The name of the value, or `None` for the outermost object.
    name: Option<&'a str>,
    into: &'a mut Vec<(String, String)>,
}

impl Flatten<'_> {
    fn put<E: Error>(self, value: impl ToString) -> Result<(), E> {
        if self.into.len() == JSON_VALUES_MAX {
            return Err(E::custom(format_args!("it has more than {JSON_VALUES_MAX} values")));
        }
        self.into.push((self.name.unwrap_or_default().to_owned(), value.to_string()));
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Flatten<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Flatten<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("parameters")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.put("null")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.put(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.put(value)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.put(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let before = self.into.len();
        while items.next_element_seed(Flatten { name: self.name, into: &mut *self.into })?.is_some() {}
        // Keep the name of an empty array, so that it is checked like any other.
        if self.into.len() == before { self.put("") } else { Ok(()) }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let (before, prefix) =
            (self.into.len(), self.name.map(|name| format!("{name}.")).unwrap_or_default());
        while let Some(key) = entries.next_key::<String>()? {
            let name = format!("{prefix}{key}");
            if name.len() > JSON_NAME_BYTES_MAX {
                return Err(Error::custom(format_args!("a name is longer than {JSON_NAME_BYTES_MAX} bytes")));
            }
            entries.next_value_seed(Flatten { name: Some(&name), into: &mut *self.into })?;
        }
        match self.into.len() == before && self.name.is_some() {
            true => Flatten { name: Some(&prefix), into: self.into }.put(""),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_flattened_without_losing_a_name() {
        let body = br#"{"a":[1,"x"],"a":true,"b":{"c":-1.5,"d":null},"e":[],"f":{}}"#;
        let pairs: Vec<String> =
            json(body).unwrap().0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(pairs, ["a=1", "a=x", "a=true", "b.c=-1.5", "b.d=null", "e=", "f.="]);
        assert!(json(b" {} ").unwrap().0.is_empty());
        let many = format!("{{\"a\":[{}1]}}", "1,".repeat(JSON_VALUES_MAX));
        let long = format!("{{\"{}\":1}}", "a".repeat(JSON_NAME_BYTES_MAX + 1));
        for bad in ["{dry_run:true}", "{}&dry_run=true", &many, &long] {
            assert!(json(bad.as_bytes()).is_err());
        }
    }
}

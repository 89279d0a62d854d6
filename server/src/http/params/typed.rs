//! Reads parameters into a struct. Its fields are the only parameters that the route knows.

use super::{Params, boolean};
use crate::app::App;
use crate::http::error::ApiError;
use crate::http::warning::Warning;
use axum::extract::{FromRequest, Request};
use model::Share;
use serde::de::value::{Error, MapDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};
use std::sync::Arc;

/// An extractor for the parameters of an admin route. It refuses unknown parameters.
pub struct Typed<T>(pub T);

/// Like [`Typed`], but warns of unknown parameters. For routes on which a typo cannot lose data.
pub struct Tolerant<T>(pub T);

/// An extractor that warns of any parameter.
pub type NoParams = Tolerant<Empty>;

#[derive(Deserialize)]
pub struct Empty {}

impl FromRequest<Arc<App>> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Params, ApiError> {
        let (parts, body) = request.into_parts();
        Params::receive(app, &parts, body, &app.resources.ledger.account(Share::Queries)).await
    }
}

impl<T: DeserializeOwned> FromRequest<Arc<App>> for Typed<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Typed<T>, ApiError> {
        Params::from_request(request, app).await?.parse().map(Typed)
    }
}

impl<T: DeserializeOwned> FromRequest<Arc<App>> for Tolerant<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Tolerant<T>, ApiError> {
        let warning = Warning::of(request.extensions());
        Params::from_request(request, app).await?.parse_with(Some(&warning)).map(Tolerant)
    }
}

impl Params {
    /// Reads the parameters into a struct of booleans, unsigned integers and strings. An optional field may be `null`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        self.parse_with(None)
    }

    /// Like [`Params::parse`]. With a `warning`, unknown parameters are tolerated.
    pub fn parse_with<T: DeserializeOwned>(&self, warning: Option<&Warning>) -> Result<T, ApiError> {
        T::deserialize(Fields(self, warning)).map_err(|error| ApiError::bad_data(error.to_string()))
    }
}

struct Fields<'a>(&'a Params, Option<&'a Warning>);

impl<'de> Deserializer<'de> for Fields<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        unreachable!("BUG: parameters can be read only into a struct")
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let checked = match self.1 {
            Some(warning) if self.0.conflicting(fields).is_none() => self.0.tolerate(fields, warning),
            _ => self.0.only(fields),
        };
        checked.map_err(|error| Error::custom(error.message))?;
        let given = |&name: &&'static str| Some((name, Field { name, text: self.0.all(name).next()? }));
        visitor.visit_map(MapDeserializer::new(fields.iter().filter_map(given)))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct
        seq tuple tuple_struct map enum identifier ignored_any
    }
}

struct Field<'a> {
    name: &'static str,
    text: &'a str,
}

impl Field<'_> {
    fn invalid(&self, why: impl std::fmt::Display) -> Error {
        Error::custom(ApiError::parameter(self.name, why).message)
    }
}

impl IntoDeserializer<'_> for Field<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! unsigned {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let text = self.text;
            let number = text.parse().map_err(|_| self.invalid(format_args!("{text:?} is not an unsigned integer")))?;
            visitor.visit_u64(number).map_err(|error: Error| self.invalid(error))
        }
    )*};
}

impl<'de> Deserializer<'de> for Field<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.text).map_err(|error: Error| self.invalid(error))
    }

    /// Refuses an empty value, which is usually an unset shell variable.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(boolean(self.text).map_err(|why| self.invalid(why))?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.text == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    unsigned! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple tuple_struct map
        struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::OperationRequest;

    #[test]
    fn values_are_read_as_the_types_of_their_fields() {
        let parse = |text: &str| Params::decode(text.as_bytes()).unwrap().parse::<OperationRequest>();
        let (node, by) = (Some("007".into()), Some(String::new()));
        let expected = OperationRequest { node, by, factor: Some(3), dry_run: true, ..Default::default() };
        assert_eq!(parse("node=007&factor=3&dry_run=1&dry_run=1&epoch=null&by=").unwrap(), expected);
        for (text, error) in [
            ("factor=300", r#"invalid parameter "factor""#),
            ("epoch=-1", "not an unsigned integer"),
            ("dry_run", "neither `true` nor `false`"),
            ("dry_run=null", "neither `true` nor `false`"),
            ("lost=true&lost=false", "give it once"),
            ("nod=1", "did you mean `node`?"),
        ] {
            assert!(parse(text).unwrap_err().message.contains(error), "{text}");
        }
    }
}

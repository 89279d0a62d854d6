//! Enums that are serialized as JSON strings.

/// Defines a string enum with an extra `Unknown` variant, so that a value from a newer node does not fail the response.
macro_rules! words {
    (#[doc = $doc:literal] $name:ident { $(#[doc = $about:literal] $variant:ident = $word:literal,)+ }) => {
        #[doc = $doc]
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        pub enum $name {
            $(#[doc = $about] #[serde(rename = $word)] $variant,)+
            /// The value is missing, or comes from a newer version.
            #[default]
            #[serde(rename = "unknown", other)]
            Unknown,
        }

        impl $name {
            /// All values except `Unknown`.
            pub const ALL: &[$name] = &[$($name::$variant,)+];

            /// Returns the JSON string.
            pub fn word(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)+
                    $name::Unknown => "unknown",
                }
            }

            /// Parses the JSON string. Returns `Unknown` if it is not recognized.
            pub fn from_word(word: &str) -> $name {
                match word {
                    $($word => $name::$variant,)+
                    _ => $name::Unknown,
                }
            }
        }
    };
}

pub(crate) use words;

#[cfg(test)]
mod tests {
    use crate::{Job, JobState};

    #[test]
    fn an_answer_of_another_version_is_read() {
        let job: Job = serde_json::from_str(r#"{"id":7,"state":"asleep","colour":"red"}"#).unwrap();
        assert_eq!((job.id, job.state, job.eta_s), (7, JobState::Unknown, None));
    }
}

//! The clients of the object stores that hold backups.

use backup::Bucket;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a response to make progress.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Trims the value of a variable, and refuses one on which the library would panic. The error does not repeat it.
fn checked<'a>(name: &str, value: &'a str) -> object_store::Result<&'a str> {
    let value = value.trim();
    let is_url = |uri: axum::http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.authority().is_some_and(|it| it.port().is_some() || it.as_str().ends_with(it.host()))
    };
    let why = if name.contains("_ENDPOINT") && !name.contains("_USE_") && !value.parse().is_ok_and(is_url) {
        "must be a URL such as https://HOST:PORT"
    } else if ["_ID", "_TOKEN", "_REGION", "_NAME"].iter().any(|end| name.ends_with(end))
        && !value.bytes().all(|byte| byte.is_ascii_graphic())
    {
        "must not have spaces or special characters"
    } else {
        return Ok(value);
    };
    Err(object_store::Error::Generic { store: "configuration", source: format!("{name} {why}").into() })
}

/// Returns the client of a bucket, configured by the variables that begin with `AWS_`, `GOOGLE_` or `AZURE_`. Sends no request.
pub fn connect(
    environment: &[(String, String)],
    Bucket { scheme, name: bucket, needs_checksums }: Bucket,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    // reqwest uses the process's default provider. An error means that it is already set.
    let _ = common::trust::provider().install_default();
    // Jobs try again by themselves, and a request should fail soon. The timeout counts from the start of a
    // download, and must allow a long one to resume.
    let retry = RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(24 * 3600),
        ..RetryConfig::default()
    };
    // A throttled download has no time limit. Plain HTTP is used only for an endpoint that asks for it.
    let client =
        ClientOptions::new().with_timeout_disabled().with_read_timeout(READ_TIMEOUT).with_allow_http(true);
    // Otherwise a system without certificate authorities gets no client, not even for plain HTTP.
    let client =
        client.with_no_system_certificates(rustls_native_certs::load_native_certs().certs.is_empty());
    macro_rules! build {
        ($builder:expr, $prefixes:expr) => {{
            let mut builder = $builder.with_retry(retry).with_client_options(client);
            for (name, value) in
                environment.iter().filter(|(name, _)| $prefixes.iter().any(|prefix| name.starts_with(prefix)))
            {
                if let Ok(key) = name.to_ascii_lowercase().parse() {
                    builder = builder.with_config(key, checked(name, value)?);
                }
            }
            let store = builder.with_url(format!("{scheme}://{bucket}")).build()?;
            Ok(Arc::new(store))
        }};
    }
    match scheme {
        "s3" if needs_checksums => {
            build!(AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256), ["AWS_"])
        }
        "s3" => build!(AmazonS3Builder::new(), ["AWS_"]),
        "gs" => build!(GoogleCloudStorageBuilder::new(), ["GOOGLE_"]),
        _ => build!(MicrosoftAzureBuilder::new(), ["AZURE_", "IDENTITY_ENDPOINT"]),
    }
}

#[cfg(test)]
mod tests {
    use super::checked;

    #[test]
    fn mistyped_variables_are_trimmed_or_named() {
        assert_eq!(checked("AWS_ENDPOINT_URL", "http://[::1]:9000\n").unwrap(), "http://[::1]:9000");
        for (name, value) in [
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_ENDPOINT", "http://localhost:90000"),
            ("AWS_ACCESS_KEY_ID", "a\nb"),
        ] {
            assert!(checked(name, value).unwrap_err().to_string().contains(name));
        }
    }
}

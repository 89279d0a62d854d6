//! The clients of the object stores that hold backups.

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a response to make progress.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the client of a bucket, configured by the variables that begin with `AWS_`, `GOOGLE_` or `AZURE_`. Sends no request.
pub fn connect(
    environment: &[(String, String)],
    scheme: &str,
    bucket: &str,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    // reqwest uses the process's default provider. An error means that it is already set.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Jobs try again by themselves, and a request should fail soon.
    let retry =
        RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
    // A throttled download has no time limit. Plain HTTP is used only for an endpoint that asks for it.
    let client =
        ClientOptions::new().with_timeout_disabled().with_read_timeout(READ_TIMEOUT).with_allow_http(true);
    // Otherwise a system without certificate authorities gets no client, not even for plain HTTP.
    let client =
        client.with_no_system_certificates(rustls_native_certs::load_native_certs().certs.is_empty());
    macro_rules! build {
        ($builder:ty, $prefix:literal) => {{
            let mut builder = <$builder>::new().with_retry(retry).with_client_options(client);
            for (name, value) in environment.iter().filter(|(name, _)| name.starts_with($prefix)) {
                if let Ok(key) = name.to_ascii_lowercase().parse() {
                    builder = builder.with_config(key, value);
                }
            }
            let store = builder.with_url(format!("{scheme}://{bucket}")).build()?;
            Ok(Arc::new(store))
        }};
    }
    match scheme {
        "s3" => build!(AmazonS3Builder, "AWS_"),
        "gs" => build!(GoogleCloudStorageBuilder, "GOOGLE_"),
        _ => build!(MicrosoftAzureBuilder, "AZURE_"),
    }
}

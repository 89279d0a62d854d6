//! Parses locations, and connects to them.
//!
//! A location names only a bucket and a path. Endpoints and credentials come from the node's environment, so a request
//! cannot direct a node to another host, and the control plane holds no secrets.

use crate::{Error, Result};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use std::path::PathBuf;
use std::sync::Arc;

const LOCATION_BYTES_MAX: usize = 1000;
/// Minimum length of the secret. It is used without stretching, so it must be random.
const SECRET_BYTES_MIN: usize = 32;

/// Callback that returns the client for a bucket.
pub type Connect = Arc<dyn Fn(Bucket) -> object_store::Result<Arc<dyn ObjectStore>> + Send + Sync>;

#[derive(Clone, Copy)]
pub struct Bucket<'a> {
    /// `s3`, `gs` or `az`.
    pub scheme: &'a str,
    pub name: &'a str,
    /// Whether uploads need a checksum header, as with S3's object lock. Some other servers refuse it.
    pub needs_checksums: bool,
}

/// The credentials and the key of a node.
#[derive(Clone)]
pub struct Access {
    pub connect: Connect,
    /// The file with the secret that encrypts backups.
    pub key_file: Option<PathBuf>,
}

impl Access {
    pub(crate) fn secret(&self) -> Result<Option<Vec<u8>>, String> {
        let Some(path) = &self.key_file else { return Ok(None) };
        let bytes =
            disk::Vfs::read(&disk::RealVfs, path).map_err(|error| format!("`backup_key_file`: {error}"))?;
        match bytes.trim_ascii() {
            secret if secret.len() >= SECRET_BYTES_MIN => Ok(Some(secret.to_vec())),
            _ => Err(format!(
                "`backup_key_file` needs at least {SECRET_BYTES_MIN} random characters; make it with `openssl rand -hex 32`"
            )),
        }
    }
}

/// Returns the usual spelling of a location.
pub(crate) fn normalize(text: &str) -> Result<String> {
    let location = text.strip_prefix("file://").unwrap_or(text).trim_end_matches('/');
    let is_bucket =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let path = match location.split_once("://") {
        Some(("s3" | "gs" | "az", rest)) => {
            let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
            (is_bucket(bucket) && !path.contains(['?', '#'])).then_some(path)
        }
        Some(_) => None,
        None => location.strip_prefix('/'),
    };
    // The text is not repeated, because it may contain a password.
    path.filter(|path| location.len() <= LOCATION_BYTES_MAX && Path::parse(path).is_ok()).map(|_| location.to_owned()).ok_or_else(|| {
        Error::Invalid("a location is an absolute folder, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; endpoints and credentials belong in the environment of the nodes".to_owned())
    })
}

/// Resolves the links in the part of `path` that exists.
pub(crate) fn resolve(path: &std::path::Path) -> PathBuf {
    let resolved =
        path.ancestors().find_map(|part| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?)));
    resolved.unwrap_or(path.to_owned())
}

/// Returns whether one of two [normalized](normalize) locations contains the other.
pub(crate) fn are_nested(a: &str, b: &str) -> bool {
    let path =
        |location: &str| if location.starts_with('/') { resolve(location.as_ref()) } else { location.into() };
    path(a).starts_with(path(b)) || path(b).starts_with(path(a))
}

/// Connects to a [normalized](normalize) location. Sends no request, and creates no folder.
pub(crate) fn connect(
    location: &str,
    access: &Access,
    needs_checksums: bool,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let Some((scheme, rest)) = location.split_once("://") else {
        let files = LocalFileSystem::new().with_fsync(true);
        return Ok(Arc::new(PrefixStore::new(files, Path::parse(location)?)));
    };
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Arc::new(PrefixStore::new(
        (access.connect)(Bucket { scheme, name: bucket, needs_checksums })?,
        Path::parse(path)?,
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_folder_or_a_bucket_and_nothing_more() {
        for (text, usual) in [
            ("/srv/b/", "/srv/b"),
            ("file:///srv/a b", "/srv/a b"),
            ("s3://b", "s3://b"),
            ("az://c/d/", "az://c/d"),
        ] {
            assert_eq!(normalize(text).unwrap(), usual);
        }
        for text in [
            "",
            "/",
            "srv",
            "/a/../b",
            "s3://",
            "s3://key:secret@b",
            "s3://b/p?endpoint=x",
            "ftp://b",
            "gs://b/a//b",
        ] {
            assert!(normalize(text).is_err_and(|error| !error.to_string().contains("secret@")), "{text}");
        }
    }
}

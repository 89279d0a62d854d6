//! The server's side of `sarsen import`.

use crate::node::buckets;
use cli::import::Services;
use cli::import::prompb::Matcher;
use common::terminal::shell_word;
use std::path::Path;

/// Lends the parser of selectors and the clients of object stores to the command line.
pub const SERVICES: Services = Services {
    parse_selector: |text| {
        let matchers = database::parse_selector(text)?;
        Ok(matchers.iter().map(|one| Matcher::new(&one.name, one.op.as_str(), &one.value)).collect())
    },
    connect: |scheme, name| {
        buckets::connect(
            &crate::environment::variables(),
            backup::Bucket { scheme, name, needs_checksums: false },
        )
    },
};

/// Fails if a data directory is that of a Prometheus, or has its blocks.
pub fn refuse_foreign_directory(dir: &Path) -> anyhow::Result<()> {
    let entries = |dir: &Path| dir.read_dir().into_iter().flatten().flatten();
    let is_block = |folder: &Path| folder.join("meta.json").exists() && folder.join("index").exists();
    let is_segment = |name: &[u8]| name.len() == 8 && name.iter().all(u8::is_ascii_digit);
    let is_foreign = !dir.join("identity").exists()
        && (is_block(dir)
            || entries(dir).any(|entry| is_block(&entry.path()))
            || entries(&dir.join("wal")).any(|entry| is_segment(entry.file_name().as_encoded_bytes())));
    let dir = dir.to_string_lossy();
    anyhow::ensure!(
        !is_foreign,
        "{dir} has the files of Prometheus, and was not changed; start with an empty --data-dir, and then run `sarsen import --from {}`",
        shell_word(&dir)
    );
    Ok(())
}

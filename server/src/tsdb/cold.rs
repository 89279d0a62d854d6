//! Lets the offline commands read the values of cold blocks.

use crate::node::buckets;
use cluster_node::performer::Pending;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

struct Runtime {
    tokio: tokio::runtime::Runtime,
    started: Instant,
}

impl backup::cold::Runtime for Runtime {
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn pause(&self, ms: u64) -> Pending<()> {
        Box::pin(tokio::time::sleep(Duration::from_millis(ms)))
    }

    fn complete(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        self.tokio.block_on(future);
    }
}

/// Connects with the credentials and `SARSEN_BACKUP_KEY_FILE` of the environment. Sends no request.
pub(super) fn connect(engine: &storage::Engine) -> anyhow::Result<()> {
    let environment = crate::environment::variables();
    let key_file = environment
        .iter()
        .find(|(name, _)| name == "SARSEN_BACKUP_KEY_FILE")
        .map(|(_, path)| PathBuf::from(path));
    let access =
        backup::Access { connect: Arc::new(move |bucket| buckets::connect(&environment, bucket)), key_file };

    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(backup::cold::connect(engine, &access, Arc::new(Runtime { tokio, started: Instant::now() }))?)
}

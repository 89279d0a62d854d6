//! Runs the fragments of other nodes' queries.

use crate::confined::Confined;
use crate::scope::Restricted;
use crate::{Resources, Scope};
use cluster::node::RunFragment;
use std::sync::Arc;

/// Returns the callback for [`cluster::node::Options::run_fragment`]. A fragment bypasses the query gate, because its
/// query has passed the gate of another node, and waiting in two gates could deadlock.
pub fn fragment_runner(resources: Arc<Resources>) -> RunFragment {
    Arc::new(move |source, fragment, shards| {
        let (source, fragment) =
            Confined::of_fragment(fragment, source).ok_or("the fragment is malformed")?;
        let (filters, account) = (fragment.filters.clone(), fragment.account.clone());
        let source =
            Restricted { scope: Scope { filters, account, ..Scope::default() }, source: Arc::new(source) };
        let threads = (resources.settings)().query.threads;
        query::run_fragment(&source, &fragment, shards, threads).map_err(|error| error.to_string())
    })
}

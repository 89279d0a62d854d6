//! Administration. Methods that change the cluster take a `command_id`: a command that is repeated with the same id
//! applies only once.

mod change;
mod cluster;
mod deletion;
mod namespaces;
mod node;
mod relabeling;
mod rollups;
mod shards;
mod sizes;

pub use change::Wanted;
pub use cluster::Cluster;
pub use deletion::Deletions;
pub use namespaces::Namespaces;
pub use node::LocalNode;
pub use shards::Shards;

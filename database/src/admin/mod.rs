//! Administration. Methods that change the cluster take a `command_id`: a command that is repeated with the same id
//! applies only once.

mod autopilot;
mod backups;
mod deletion;
mod events;
mod history;
mod jobs;
mod loss;
mod node;
mod retention;
mod status;

pub(crate) use history::History;

//! Turns a copy of a node's data directory into a member of a separate cluster, called a fork.
//!
//! A fork has its own cluster id and Raft group. It keeps the node ids, the placement and the key of series ids, so the
//! stored samples stay valid. One copy founds the group from its own state. The others rejoin it as new Raft members.
//!
//! ```text
//!   1. write the new log to cluster/raft.<id>   2. write cluster/node   3. move the new log to cluster/raft
//! ```
//!
//! Step 2 commits the change. If a crash interrupts step 3, the next start completes it.

use super::file::{NodeFile, Phase, raft_dir};
use crate::raft::{self, Member, Store};
use cluster_core::state::State;
use cluster_core::stop::Stop;
use disk::Vfs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns the cluster id of the fork called `name`. All copies of one cluster compute the same id.
pub fn id(state: &State, name: &str) -> u128 {
    state.cluster().key().id(name.as_bytes()).0.max(1)
}

/// Moves the directory to the fork `id`. If `founder` is given, the fork's Raft group starts from that state.
///
/// # Errors
/// Fails on an I/O error.
pub fn convert(
    vfs: &Arc<dyn Vfs>,
    data_dir: &Path,
    file: NodeFile,
    (id, incarnation): (u128, u64),
    founder: Option<State>,
) -> Result<(), Stop> {
    let origin = Some(file.origin.unwrap_or(file.cluster));
    let mut file = NodeFile { cluster: id, origin, incarnation, ..file };
    let staged = staged_dir(data_dir, id);
    remove_log(&**vfs, &staged)?;
    vfs.create_dir_all(&staged)?;
    match founder {
        Some(state) => create_log(vfs, &staged, &file, &state.fork(id, file.node, incarnation))?,
        None => (file.phase, file.member) = (Phase::Joining, 0),
    }
    file.write(&**vfs, data_dir)?;
    Ok(complete(&**vfs, data_dir, &file)?)
}

/// Replaces the original's Raft log with the fork's, if that is still pending.
///
/// # Errors
/// Fails on an I/O error.
pub fn complete(vfs: &dyn Vfs, data_dir: &Path, file: &NodeFile) -> Result<(), disk::Error> {
    let (staged, current) = (staged_dir(data_dir, file.cluster), raft_dir(data_dir));
    if file.origin.is_none() || !vfs.exists(&staged)? {
        return Ok(());
    }
    remove_log(vfs, &current)?;
    vfs.rename(&staged, &current)?;
    vfs.sync_dir(&data_dir.join("cluster"))
}

/// Writes the log of a new Raft group whose only member is this node.
fn create_log(vfs: &Arc<dyn Vfs>, dir: &Path, file: &NodeFile, state: &State) -> Result<(), Stop> {
    vfs.create_dir_all(dir)?;
    let (store, _) = Store::open(vfs.clone(), dir, None)?;
    let (_, effects) = Member::create(file.identity(), state.encode(), raft::Options::default());
    for effect in effects {
        if let raft::Effect::Persist(batch) = effect {
            store.persist(&batch)?;
        }
    }
    Ok(())
}

fn staged_dir(data_dir: &Path, id: u128) -> PathBuf {
    raft_dir(data_dir).with_extension(format!("{id:032x}"))
}

fn remove_log(vfs: &dyn Vfs, dir: &Path) -> Result<(), disk::Error> {
    if !vfs.exists(dir)? {
        return Ok(());
    }
    vfs.list(dir)?.iter().try_for_each(|entry| vfs.remove(&dir.join(&entry.name)))?;
    vfs.sync_dir(dir)?;
    vfs.remove_dir(dir)?;
    vfs.sync_dir(dir.parent().unwrap_or(dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::placement::{Domain, NodeId};
    use cluster_core::state::{Cluster, Profile};
    use disk::CrashVfs;
    use disk::crash::Survivors;

    const DIR: &str = "/data";

    /// Returns the node file and the state that a start would find.
    fn found(vfs: &Arc<dyn Vfs>) -> (NodeFile, Option<State>) {
        let file = NodeFile::read(&**vfs, Path::new(DIR)).unwrap().unwrap();
        complete(&**vfs, Path::new(DIR), &file).unwrap();
        let (_, log) = Store::open(vfs.clone(), &raft_dir(Path::new(DIR)), None).unwrap();
        assert!(log.identity().is_none_or(|identity| identity == file.identity()));
        (file, crate::recover_state(&log))
    }

    #[test]
    fn a_crash_leaves_either_the_original_or_the_fork() {
        let (node, address) = (NodeId(2), "original:7421".to_owned());
        let (http_address, zone) = (String::new(), Domain::default());
        let profile =
            Profile { address, http_address, zone, capacity: 1, standby: false, starts: 5, boot: 6 };
        let cluster = Cluster { id: 1, shards: 4, origin: None };
        let state = State::create(cluster, 3, node, (3, 4), profile, true).unwrap();
        let phase = Phase::Member;
        let file = NodeFile {
            phase,
            cluster: 1,
            node,
            disk: 3,
            member: 1,
            incarnation: 4,
            starts: 5,
            epoch: 1,
            origin: None,
        };
        for founds in [true, false] {
            let disk = CrashVfs::new();
            let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
            create_log(&vfs, &raft_dir(Path::new(DIR)), &file, &state).unwrap();
            file.write(&*vfs, Path::new(DIR)).unwrap();
            let first = disk.operations();
            convert(&vfs, Path::new(DIR), file, (7, 8), founds.then(|| state.clone())).unwrap();

            let (original, fork) = ((file, Some(state.clone())), found(&vfs));
            assert_eq!((fork.0.cluster, fork.0.origin, fork.1.is_some()), (7, Some(1), founds));
            if let Some(forked) = &fork.1 {
                assert_eq!((forked.cluster().key(), forked.placement()), (cluster.key(), state.placement()));
                assert_ne!(forked.nodes()[&node].profile.address, "original:7421");
            }
            let journal = disk.journal();
            for after in first..=journal.len() {
                for survivors in [Survivors::Nothing, Survivors::Everything, Survivors::Random(after as u64)]
                {
                    let left = found(&(Arc::new(journal.crash(after, survivors).vfs) as Arc<dyn Vfs>));
                    assert!(left == original || left == fork, "{survivors:?} after {after}: {left:?}");
                }
            }
        }
    }
}

//! The stages of startup: [`start`], [`Starting`], [`Boot`], and finally the running [`Node`].

use super::background;
use super::control::{Control, Input, write_log};
use super::copies::{Fork, Resuming};
use super::hints::Hints;
use super::performer::{Performer, Thread};
use super::shared::{Data, Facts, Shared};
use super::tasks::Task;
use super::{Directory, Error, Node, Options, probes};
use cluster_control::raft::{Durable, Store};
use cluster_control::{
    ClusterParams, Controller, Event, Flags, NodeFile, NodeParams, StartMode, decide, fork, raft_dir,
    recover_state,
};
use cluster_core::peer::{ProcessId, Run};
use cluster_core::stop::Stop;
use cluster_core::view::View;
use cluster_replication::bootstrap::Bootstrap;
use cluster_replication::hints::delivery::{Delivery, DeliveryOptions};
use cluster_replication::repair::Repair;
use cluster_replication::write::{Dictionary, FrameLimits, Receiver, Session};
use disk::ReserveVfs;
use model::Replica;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The tasks of a node. Dropping this aborts them, as a crash would.
pub(super) struct Running {
    pub background: Vec<Task>,
    /// Completes when the control plane has stopped and its log is written.
    pub log_closed: oneshot::Receiver<()>,
    _control: [Task; 2],
    /// File lock that keeps other processes away from the control plane's files.
    _lock: Box<dyn Send + Sync>,
}

/// A node that knows its identity and runs its control plane. The caller can now open the engine with its
/// [`Directory`].
pub struct Boot {
    shared: Arc<Shared>,
    running: Running,
    directory: Directory,
}

/// The control plane's files as read at startup.
struct Files {
    file: Option<NodeFile>,
    store: Store,
    log: Durable,
}

/// Decides whether this node creates a cluster, joins a cluster or restarts as a member, and starts its control plane.
/// `existing` is the content of the data directory's identity file, if there is one.
///
/// # Errors
/// Fails if the data directory and the settings are inconsistent. The message says how to fix that.
pub async fn start(
    options: Options,
    vfs: Arc<dyn disk::Vfs>,
    existing: Option<Directory>,
    performer: Arc<dyn Performer>,
) -> Result<Starting, Error> {
    let address = performer.address();
    let advertised = options.advertise.clone().unwrap_or_else(|| address.clone());

    let flags = Flags {
        join: options.join.clone(),
        own: vec![options.listen.clone(), address, advertised.clone()],
        rejoin: options.rejoin,
    };
    let (files, settings) = (vfs.clone(), options.clone());
    let (disk, lock) = performer.run(Thread::Any, move || lock(files, &settings)).await??;
    // Returns the control plane's file system and directory, as owned values for a blocking closure.
    let place = || (Arc::new(disk.clone()) as Arc<dyn disk::Vfs>, options.data_dir.clone());
    let known: Option<cluster_control::Directory> = existing.map(Into::into);
    let decide = |files: &Files| {
        decide(&flags, known.as_ref(), files.file.as_ref(), &files.log, &mut || (options.random)())
    };
    let (control_disk, dir) = place();
    let mut files = performer.run(Thread::Any, move || read(&control_disk, &dir)).await??;
    let mut start = decide(&files)?;
    if options.fork.is_some() && existing.is_none() && start.how == StartMode::Create {
        let why = "--fork is for a copy of a data directory, but this one is empty; check --data-dir, or remove --fork";
        return Err(Stop::other(why).into());
    }
    // The boot id is generated once, so that the control plane and every handshake report the same one.
    let run = Run { starts: start.file.starts, boot: (options.random)().max(1) };
    let process = ProcessId { node: start.file.node, run };

    if let Some(state) = recover_state(&files.log).filter(|_| start.how == StartMode::Open) {
        let (performer, address, join) = (&performer, &advertised, &start.join);
        let resuming = Resuming { options: &options, performer, process, state: &state, address, join };
        if let Some(Fork { id, founds }) = resuming.check().await? {
            // Undo the increment of the start count, because `decide` runs again after the fork.
            let file = NodeFile { starts: run.starts - 1, ..start.file };
            let ((control_disk, dir), incarnation) = (place(), (options.random)() as u64 | 1);
            drop(files);
            let converting = performer.run(Thread::Any, move || {
                fork::convert(&control_disk, &dir, file, (id, incarnation), founds.then_some(state))?;
                read(&control_disk, &dir)
            });
            files = converting.await??;
            start = decide(&files)?;
        }
    }
    // The start count must be durable before any peer is contacted.
    let ((control_disk, dir), file, how) = (place(), start.file, start.how);
    performer.run(Thread::Any, move || file.write(&*control_disk, &dir)).await?.map_err(Stop::from)?;
    let Files { store, log: durable, .. } = files;

    let me = NodeParams {
        address: advertised,
        http_address: options.http_address.clone(),
        zone: options.zone.clone(),
        capacity: options.capacity,
        standby: options.standby,
        boot: run.boot,
    };
    let make = ClusterParams {
        shards: existing.map_or(options.shards, |directory| directory.shards),
        replication_factor: options.replication_factor,
    };
    let mut effects = Vec::new();
    let controller =
        Controller::new(start, me, make, durable, options.control, performer.now_ms(), &mut effects)?;
    let (inputs, queue) = mpsc::channel(options.inputs_max);
    let shared = Shared::new(options, vfs, disk, performer.clone(), process, inputs, (&file).into());
    match how {
        StartMode::Open => shared.open_port(file.cluster),
        StartMode::Create | StartMode::Join => performer.wait(process),
    }
    let ((log, batches), (closing, log_closed)) = (mpsc::unbounded_channel(), oneshot::channel());
    let stepping = Control::new(shared.clone(), controller, log, existing.is_some()).run(effects, queue);
    let writing = write_log(shared.clone(), store, batches);
    let writing = async {
        writing.await;
        drop(closing);
    };
    let _control = [performer.task(stepping), performer.task(writing)];
    let running = Running { background: Vec::new(), log_closed, _control, _lock: lock };
    Ok(Starting { shared, running, disk: file.disk, is_restart: how == StartMode::Open })
}

/// A node whose control plane is running but which may have no cluster yet. In that case it tells callers so.
pub struct Starting {
    shared: Arc<Shared>,
    running: Running,
    disk: u128,
    is_restart: bool,
}

impl Starting {
    /// Returns a handle that can be used during startup.
    pub fn handle(&self) -> Handle {
        Handle(self.shared.clone())
    }

    /// Waits until the node belongs to a cluster. There is no timeout: the node waits until it can join a cluster or
    /// is told to create one ([`Handle::create`]).
    ///
    /// A restarting member then learns the changes that it has missed, if a leader answers within
    /// [`Options::refresh_timeout`]. The engine, requests and background work all begin later, so none of them needs a
    /// wait of its own.
    ///
    /// # Errors
    /// Fails if the data directory, the settings and the cluster are inconsistent. The message says how to fix that.
    pub async fn joined(self) -> Result<Boot, Error> {
        let Starting { shared, running, disk, is_restart } = self;
        let current_view = async {
            shared.view_where(|_| true).await;
            if is_restart {
                refresh_view(&shared).await;
            }
        };
        tokio::select! { biased;
            stop = shared.failed() => return Err(stop.into()),
            () = current_view => {}
        }
        // The entries that the node has missed may have removed it.
        if shared.has_failed() {
            return Err(shared.failed().await.into());
        }

        let view = shared.known_view();
        let cluster = shared.facts.lock().origin.unwrap_or(view.cluster);
        let directory = Directory { cluster, node: view.me.0, disk, shards: view.shards() };
        Ok(Boot { shared, running, directory })
    }
}

/// Waits until the view has everything that was committed before this start, or for [`Options::refresh_timeout`].
async fn refresh_view(shared: &Shared) {
    if shared.known_view().nodes.len() > 1 {
        (shared.options.progress)("asking the leader for the current settings".to_owned());
    }

    let read = async {
        // A read without a known leader is repeated only after several ticks.
        shared.view_where(|view| view.leader.is_some()).await;
        shared.ask_control(|token| Event::Read { token }).await.is_ok()
    };
    // The entry of this start follows all earlier changes. It ends the wait first under a new leader, which ignores reads
    // until its first commit, but can take seconds after a quick restart.
    let starts = shared.process.run.starts;
    let registered = shared.view_where(|view| view.nodes.get(&view.me).is_some_and(|me| me.starts == starts));
    let refresh = async {
        tokio::select! { biased;
            _ = registered => true,
            is_read = read => is_read,
        }
    };

    let timeout_ms = shared.options.refresh_timeout.as_millis() as u64;
    let is_current = shared.performer.within(timeout_ms, refresh).await == Some(true);
    if !is_current && !shared.has_failed() {
        tracing::warn!(
            "no leader answers, so this node starts with the settings that it had before it stopped"
        );
    }
}

/// A handle to a node that is usable in every stage of startup.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

impl Handle {
    /// Returns the node's identity and join state.
    pub fn facts(&self) -> Facts {
        *self.0.facts.lock()
    }

    /// Returns the current view, or `None` while the node is joining.
    pub fn view(&self) -> Option<Arc<View>> {
        self.0.view()
    }

    /// Waits until a peer has accepted this node's token.
    pub async fn accepted(&self) {
        self.0.accepted().await;
    }

    /// Creates a cluster with this waiting node as its first member. The cluster is durable when this returns, and the
    /// other waiting nodes then join it. `shards` overrides the number in the node's options.
    ///
    /// # Errors
    /// Fails if the node is, or may already be, a member of a cluster.
    pub async fn create(&self, shards: Option<u32>) -> Result<(), Error> {
        let cluster = (self.0.options.random)().max(1);
        self.0.ask_control(move |token| Event::Create { token, cluster, shards }).await.map(drop)
    }
}

/// Locks the control plane's files, and returns their file system and the lock.
fn lock(vfs: Arc<dyn disk::Vfs>, options: &Options) -> Result<(ReserveVfs, Box<dyn Send + Sync>), Stop> {
    let dir = &options.data_dir;
    let folder = dir.join("cluster");
    vfs.create_dir_all(&folder)?;
    let lock = vfs.lock(&folder.join("lock"))?.ok_or_else(|| {
        Stop::other(format!(
            "another process has the data directory {} open; stop it, or choose another with --data-dir",
            dir.display()
        ))
    })?;
    Ok((ReserveVfs::new(vfs, &folder.join("reserve"), options.reserve_bytes), lock))
}

fn read(vfs: &Arc<dyn disk::Vfs>, dir: &Path) -> Result<Files, Stop> {
    let file = NodeFile::read(&**vfs, dir)?;
    if let Some(file) = &file {
        fork::complete(&**vfs, dir, file)?;
    }
    let raft = raft_dir(dir);
    vfs.create_dir_all(&raft)?;
    let (store, log) = Store::open(vfs.clone(), &raft, None)?;
    Ok(Files { file, store, log })
}

impl Boot {
    /// Returns the identity that the data directory has, or must be given.
    pub fn directory(&self) -> Directory {
        self.directory
    }

    /// Returns the current view. It is at least as recent as the state that the node knew before it restarted.
    pub fn view(&self) -> Arc<View> {
        self.shared.known_view()
    }

    /// Returns the file system whose writes may use [`Options::reserve_bytes`].
    pub fn reserved(&self) -> Arc<dyn disk::Vfs> {
        Arc::new(self.shared.disk.clone())
    }

    /// Returns the address on which this node listens for peers.
    pub fn address(&self) -> String {
        self.shared.performer.address()
    }

    /// Waits for a fatal condition and returns it. For use while the data is being opened.
    pub async fn failed(&self) -> Stop {
        self.shared.failed().await
    }

    /// Starts serving peers and clients from `replica`. The data directory must have its identity by now.
    pub async fn serve(self, replica: Arc<dyn Replica>) -> Result<Arc<Node>, Error> {
        let Boot { shared, mut running, directory } = self;
        let Shared { options, performer, .. } = &*shared;
        let vfs = shared.vfs.clone();
        let mut settings = options.hints.clone();
        settings.ledger = replica.ledger().clone();
        let store = performer
            .run(Thread::Any, move || cluster_replication::hints::Store::open(vfs, settings))
            .await?;
        let session = Session::new(shared.process.run.starts, (options.random)() as u32);
        let (repair, for_repair) = mpsc::channel(options.notices_max);
        let (bootstrap, for_bootstrap) = mpsc::channel(options.notices_max);
        let data = Data {
            replica: replica.clone(),
            receiver: Receiver::with_ledger(replica.ledger()),
            dictionary: Arc::new(Dictionary::with_ledger(directory.shards, &replica.ledger())),
            session,
            sent_metadata: Mutex::default(),
            reading: Arc::default(),
            hints: Arc::new(Hints::new(store.map_err(Stop::from)?)),
            repair,
            repair_server: Default::default(),
            repaired: Mutex::default(),
            copy_failure: Mutex::default(),
            compared: Mutex::default(),
            exhausted: Mutex::default(),
            recovered: Default::default(),
            bootstrap,
            filled: Mutex::default(),
        };
        // The epoch must be in the node file before rows are accepted under it. The controller handles inputs in order,
        // so the file is written by the time `state` returns.
        let _ = shared.inputs.send(Input::Identified).await;
        if shared.state().await.is_err() && shared.has_failed() {
            return Err(shared.failed().await.into());
        }
        shared.open(data).await?;

        let first_token = || (options.random)() as u64 >> 1;
        let frame_limits = FrameLimits::of_frame(options.bounds.frame_bytes_max);
        let delivery = Delivery::new(DeliveryOptions {
            session,
            replica,
            frame_limits,
            age_max_ms: options.hints.age_max_ms,
        });
        let (bootstrap, repair) =
            (Bootstrap::new(options.bootstrap, first_token()), Repair::new(options.repair, first_token()));
        running.background = vec![
            performer.task(background::run(shared.clone(), bootstrap, for_bootstrap)),
            performer.task(background::run(shared.clone(), repair, for_repair)),
            performer.task(background::run(shared.clone(), delivery, mpsc::channel(1).1)),
            performer.task(probes::run(shared.clone())),
            performer.task(super::features::follow(shared.clone())),
            performer.task(super::damage::follow(shared.clone())),
        ];
        Ok(Arc::new(Node { shared, running: Mutex::new(Some(running)) }))
    }
}

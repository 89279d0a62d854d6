//! The node that the components run on. Time, tasks and threads come from its `Performer`.

use super::{Deadline, Resources, Settings};
use crate::Error;
use cluster_core::cold;
use cluster_core::placement::NodeId;
use cluster_core::state::Command;
use cluster_node::performer::{Pending, Thread};
use cluster_node::{Node, Subject, Task};
use futures_util::future::join;
use model::Clock;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::Engine;
use tokio::runtime::{Handle, RuntimeFlavor};

pub struct Environment {
    /// Routes reads and writes to the replicas.
    pub(crate) cluster: Arc<Node>,
    pub(crate) engine: Arc<Engine>,
    pub resources: Arc<Resources>,
}

impl Environment {
    pub fn settings(&self) -> Settings {
        (self.resources.settings)()
    }

    pub fn clock(&self) -> &Clock {
        self.engine.clock()
    }

    /// Returns the time of a monotonic clock.
    pub fn now(&self) -> Duration {
        self.cluster.performer().now()
    }

    pub fn deadline(&self, timeout: Duration) -> Deadline {
        Deadline { start: self.now(), timeout }
    }

    pub(crate) fn remaining(&self, deadline: Deadline) -> Duration {
        deadline.timeout.saturating_sub(self.now() - deadline.start)
    }

    /// Returns a future that completes after at least `duration`.
    pub fn sleep(&self, duration: Duration) -> Pending<()> {
        self.cluster.performer().wake_at((self.now() + duration).as_micros().div_ceil(1000) as u64)
    }

    /// Returns the future's output, or `None` after `timeout`.
    pub async fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! { biased;
            output = future => Some(output),
            () = async { self.sleep(timeout).await } => None,
        }
    }

    /// Runs `work` on a blocking thread. A panic is reported in the status under `name`.
    pub async fn blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let supervisor = self.resources.supervisor.clone();
        let result = self.cluster.performer().run(Thread::Any, move || supervisor.catch(name, work)).await;
        result.ok().flatten().ok_or(Error::Panicked)
    }

    /// Sends each node its question, and returns the answers that arrive in time. `answer_own` answers this node's
    /// question through [`Environment::blocking`], without a timeout.
    pub(crate) async fn ask_nodes<Q, A>(
        &self,
        name: &'static str,
        subject: Subject,
        mut questions: BTreeMap<NodeId, Q>,
        timeout_ms: u64,
        answer_own: impl FnOnce(Q) -> Option<A> + Send + 'static,
    ) -> BTreeMap<NodeId, A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let me = self.cluster.me();
        let own_question = questions.remove(&me);
        let own = async {
            let question = own_question?;
            self.blocking(name, move || answer_own(question)).await.ok()?
        };
        let encoded =
            questions.into_iter().map(|(node, question)| (node, question.encode_to_vec())).collect();
        let (own, others) = join(own, self.cluster.ask_each(subject, encoded, timeout_ms)).await;

        let decoded = others.into_iter().filter_map(|(node, answer)| Some((node, A::decode(answer).ok()?)));
        decoded.chain(own.map(|answer| (me, answer))).collect()
    }

    /// Runs `work` on a blocking thread.
    pub(crate) async fn with_engine<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine) -> storage::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let engine = self.engine.clone();
        Ok(self.blocking("storage", move || work(&engine)).await?.map_err(model::Error::from)?)
    }

    /// Begins to rewrite the cold objects that have deleted samples. Returns a warning if this node knows of any.
    pub(crate) async fn clean_cold_objects(&self) -> Result<Option<String>, Error> {
        if !self.cluster.view().has_cold_blocks() {
            return Ok(None);
        }
        let has_deleted = self.engine.stubs().iter().any(|stub| stub.cold.deleted_bytes > 0);
        self.cluster.propose(Command::ChangeCold { change: cold::Event::Clean(()).into() }).await?;

        let warning = "cold objects and their local indexes keep the deleted series until they are rewritten, which has begun; \
            the old objects are deleted after `retention_grace`, and `sarsen cold status` shows the progress";
        Ok(has_deleted.then(|| warning.to_owned()))
    }

    /// Returns a future that runs `work` for `component` to its end, and restarts it after a panic.
    pub fn supervised<C, F>(
        self: &Arc<Self>,
        name: &'static str,
        component: &Arc<C>,
        work: fn(Arc<C>) -> F,
    ) -> Pending<()>
    where
        C: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let env = self.clone();
        let component = component.clone();
        Box::pin(self.resources.supervisor.clone().run(
            name,
            move |delay| env.sleep(delay),
            move || work(component.clone()),
        ))
    }

    /// Spawns a task that runs until it ends or its handle is dropped.
    pub fn task(&self, work: Pending<()>) -> Task {
        self.cluster.performer().task(work)
    }
}

/// Runs `work` on this thread. If it `is_long`, the runtime's other tasks continue on another thread meanwhile.
pub fn block_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    let can_hand_over = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if is_long && Handle::try_current().is_ok_and(can_hand_over) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Returns 128 random bits from the operating system.
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has no randomness");
    u128::from_le_bytes(bytes)
}

//! Starts, kills and separates the nodes of `dynamokv playground`, which all run in this process.
//!
//! A *cut* is a simulated network partition. The *cart* and the *note* are sample keys (see
//! `load`). Each action returns a sentence that the console shows to the user.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dynamokv::cuttable_network::{CutOff, Plug, Tcp};
use dynamokv::storage::{Error as StorageError, ObjectKey};
use dynamokv::{EngineKind, NodeConfig, Service};
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::ports;
use super::running::Running;
use crate::command::console::failed;
use crate::error::{Error, Result};

/// A map of counters in the keyspace `default`.
pub(super) const CART: &str = "cart";

/// Number of nodes at the start.
const FIRST: usize = 5;
const NODES_MAX: usize = 12;
const ZONES: [&str; 3] = ["a", "b", "c"];
/// Five times as often as by default, so that nobody waits for a crash to be noticed.
const GOSSIP_INTERVAL_MS: u64 = 200;
/// Few enough to tell each from the next in the picture of the ring.
const PARTITIONS: u32 = 64;
/// The Redis database of the keyspace `default`. Those below it stay linearizable.
const DATABASE: u32 = 16;
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Nodes {
    directory: PathBuf,
    prefers_usual_ports: bool,
    /// Each node that was ever added, with `None` while it does not run.
    slots: Mutex<Vec<(Shown, Option<Running>)>>,
    /// The addresses on the far side of the cut; empty if there is none.
    cut_off: CutOff,
    /// Held while a node starts. True once the playground ends.
    has_ended: tokio::sync::Mutex<bool>,
}

/// A node, as the page shows it.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Shown {
    pub(super) name: String,
    pub(super) address: String,
    #[serde(skip)]
    pub(super) http: String,
    #[serde(skip)]
    pub(super) redis: String,
    pub(super) zone: &'static str,
    is_running: bool,
    pub(super) is_cut_off: bool,
}

impl Shown {
    /// Returns the command that connects to the keyspace of the cart at this node.
    pub(super) fn redis_cli(&self) -> String {
        let port = self.redis.rsplit(':').next().unwrap_or_default();
        format!("redis-cli -p {port} -n {DATABASE}")
    }
}

impl Nodes {
    pub(super) fn new(directory: &Path, prefers_usual_ports: bool) -> Self {
        Self {
            directory: directory.to_owned(),
            prefers_usual_ports,
            slots: Mutex::default(),
            cut_off: CutOff::default(),
            has_ended: tokio::sync::Mutex::default(),
        }
    }

    /// Starts the first nodes, and waits until all are members.
    pub(super) async fn found(&self) -> Result<Vec<Shown>> {
        for _ in 0..FIRST {
            self.add().await?;
        }
        let is_settled = |node: &Running| {
            let view = node.parts().view();
            view.current.members().len() == FIRST && view.next.is_none() && node.parts().is_ready()
        };
        let began = Instant::now();
        while !self
            .slots
            .lock()
            .iter()
            .flat_map(|(_, node)| node)
            .all(is_settled)
        {
            if began.elapsed() > TIMEOUT {
                return Err(failed(
                    "the nodes have not formed a cluster within a minute",
                ));
            }
            sleep(PAUSE).await;
        }
        Ok(self.all())
    }

    pub(super) fn all(&self) -> Vec<Shown> {
        let mut slots = self.slots.lock();
        let show = |(shown, node): &mut (Shown, Option<Running>)| {
            // A node that has ended by itself has left or was removed, by an admin command from a
            // terminal.
            if let Some(ended) = node.take_if(|node| node.ended().now_or_never().is_some()) {
                // Only a clean stop makes sure that the others hear of the leave.
                tokio::spawn(ended.shutdown());
            }
            Shown {
                is_running: node.is_some(),
                is_cut_off: self.cut_off.lock().contains(&shown.address),
                ..shown.clone()
            }
        };
        slots.iter_mut().map(show).collect()
    }

    /// Returns the nodes that serve requests.
    pub(super) fn serving(&self) -> Vec<(Shown, Arc<Service>)> {
        let all = self.all();
        let slots = self.slots.lock();
        let serving = all
            .into_iter()
            .zip(slots.iter())
            .filter_map(|(shown, (_, node))| {
                let parts = node.as_ref()?.parts();
                parts.is_ready().then(|| (shown, parts.service()))
            });
        serving.collect()
    }

    pub(super) async fn add(&self) -> Result<String> {
        let has_ended = self.has_ended.lock().await;
        let number = self.slots.lock().len();
        if number >= NODES_MAX || *has_ended {
            return Err(failed(format!(
                "the playground has at most {NODES_MAX} nodes"
            )));
        }

        let offset = self.prefers_usual_ports.then_some(number as u16);
        let addresses = ports::choose(offset).map_err(Error::io("a free port"))?;
        let shown = Shown {
            name: format!("n{}", number + 1),
            address: addresses.grpc,
            http: addresses.http,
            redis: addresses.redis,
            zone: ZONES[number % ZONES.len()],
            is_running: true,
            is_cut_off: false,
        };
        let node = self.start(&shown).await?;
        let said = format!(
            "{} asks to join. Follow its progress under Changes.",
            shown.name
        );
        self.slots.lock().push((shown, Some(node)));
        Ok(said)
    }

    pub(super) async fn kill(&self, name: &str) -> Result<String> {
        let _starting = self.has_ended.lock().await;
        let at = self.find(name)?;
        let mut slots = self.slots.lock();
        let others = slots
            .iter()
            .filter(|(shown, node)| shown.name != name && node.is_some());
        if others.count() == 0 {
            return Err(failed("the last node must stay running"));
        }
        // Dropping a node kills it.
        slots[at].1 = None;
        Ok(format!(
            "{name} is killed. The others keep its writes as hints, which pile up."
        ))
    }

    pub(super) async fn restart(&self, name: &str) -> Result<String> {
        let has_ended = self.has_ended.lock().await;
        let at = self.find(name)?;
        let shown = self.all().swap_remove(at);
        if !shown.is_running && !*has_ended {
            let node = self.start(&shown).await?;
            self.slots.lock()[at].1 = Some(node);
        }
        Ok(format!(
            "{name} is started. If it is still a member, its hints drain."
        ))
    }

    /// Cuts the smaller half of the running nodes off.
    pub(super) fn cut(&self) -> Result<String> {
        let mut running: Vec<Shown> = self
            .all()
            .into_iter()
            .filter(|node| node.is_running)
            .collect();
        let half = running.len().div_ceil(2);

        // A side without a replica of the cart could add to it, but not read what it had.
        let last_owner = running.iter().rposition(|node| self.owns_cart(&node.name));
        if let Some(owner) = last_owner.filter(|owner| *owner < half && half < running.len()) {
            running.swap(owner, half);
        }

        let (stay, go) = running.split_at(half);
        if go.is_empty() {
            return Err(failed("a cut needs two running nodes"));
        }
        *self.cut_off.lock() = go.iter().map(|node| node.address.clone()).collect();
        let [here, there] = [&stay[0], &go[go.len() - 1]].map(Shown::redis_cli);
        let [stay, go] =
            [stay, go].map(|side| Vec::from_iter(side.iter().map(|node| &*node.name)).join(", "));
        Ok(format!(
            "The network is cut between {stay} and {go}. Now write on both sides: by the button, \
             or by `{here} HINCRBY {CART} milk 1` and `{there} HINCRBY {CART} milk 2`."
        ))
    }

    fn owns_cart(&self, name: &str) -> bool {
        let slots = self.slots.lock();
        let Some((_, Some(node))) = slots.iter().find(|(shown, _)| shown.name == name) else {
            return false;
        };

        let view = node.parts().view();
        ObjectKey::new("default", CART).is_ok_and(|cart| view.answers(cart.token()))
    }

    pub(super) fn heal(&self) -> String {
        self.cut_off.lock().clear();
        "The network is whole again. The cart merges itself. If both sides have written the note, \
         it gets siblings."
            .to_owned()
    }

    pub(super) async fn stop(&self) {
        *self.has_ended.lock().await = true;
        let slots = std::mem::take(&mut *self.slots.lock());
        // The data is deleted anyway.
        join_all(
            slots
                .into_iter()
                .filter_map(|(_, node)| Some(node?.shutdown())),
        )
        .await;
    }

    fn find(&self, name: &str) -> Result<usize> {
        let at = self
            .slots
            .lock()
            .iter()
            .position(|(shown, _)| shown.name == name);
        at.ok_or_else(|| Error::NotFound(format!("there is no node {name:?}")))
    }

    async fn start(&self, shown: &Shown) -> Result<Running> {
        let mut config = NodeConfig::default();
        let others = self.all().into_iter().filter(|other| other.is_running);
        config.seeds = others.map(|other| other.address).collect();
        config.bootstrap = config.seeds.is_empty();

        config.cluster = "playground".to_owned();
        config.name = shown.name.clone();
        config.listen = shown.address.clone();
        config.zone = shown.zone.to_owned();
        config.engine = EngineKind::Log;
        config.data_dir = self.directory.join(&shown.name);
        config.gossip_interval_ms = GOSSIP_INTERVAL_MS;
        config.partitions = PARTITIONS;
        config.redis_listen = Some(shown.redis.clone());
        config.redis_databases = vec![format!("{DATABASE}=default")];

        let own = shown.address.clone();
        let cut_off = Arc::clone(&self.cut_off);
        let plug = Plug::new(Tcp, own, cut_off);

        let began = Instant::now();
        loop {
            match Running::start(config.clone(), plug.clone(), &shown.http).await {
                // The tasks of a killed node take a moment to end.
                Err(
                    dynamokv::Error::Listen { .. }
                    | dynamokv::Error::Storage(StorageError::InUse { .. })
                    | dynamokv::Error::DataDir {
                        reason: StorageError::InUse { .. },
                        ..
                    },
                ) if began.elapsed() < TIMEOUT / 6 => sleep(PAUSE).await,
                started => {
                    return started.map_err(|error| failed(format!("{}: {error}", shown.name)));
                }
            }
        }
    }
}

//! How hints reach a slow or failing disk.

use std::sync::mpsc;
use std::time::Duration;

use dynamokv_replication::outbox::{self, Error, Message};
use dynamokv_replication::{Config, Hinted, Hints, MemoryStore, NodeId};
use futures_util::future::{join_all, try_join_all};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::support::*;

type Hint = (u64, Set);

const UNWRITABLE: u64 = u64::MAX;

/// Reports the size of each append, and then waits until its gate is dropped.
struct Gated {
    store: outbox::MemoryStore<Hint>,
    appends: UnboundedSender<usize>,
    gate: mpsc::Receiver<()>,
}

fn gated() -> (Gated, UnboundedReceiver<usize>, mpsc::Sender<()>) {
    let (appends, sizes) = unbounded_channel();
    let (closed, gate) = mpsc::channel();
    let store = outbox::MemoryStore::new();
    (
        Gated {
            store,
            appends,
            gate,
        },
        sizes,
        closed,
    )
}

impl outbox::Store<Hint> for Gated {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        self.store.load(visit)
    }

    fn append(&mut self, messages: Vec<(String, Message<Hint>)>) -> Result<(), Error> {
        self.appends.send(messages.len()).unwrap();
        self.gate.recv().unwrap_err();
        if messages.iter().any(|(_, hint)| hint.body.0 == UNWRITABLE) {
            return Err(Error::store("unwritable"));
        }
        self.store.append(messages)
    }

    fn read(&mut self, to: &str, ids: &[u64], max: usize) -> Result<Vec<Message<Hint>>, Error> {
        self.store.read(to, ids, max)
    }

    fn remove(&mut self, to: &str, ids: &[u64]) -> Result<(), Error> {
        self.store.remove(to, ids)
    }
}

#[tokio::test]
async fn hints_that_wait_for_the_disk_share_one_append() {
    let (hints, mut appends, gate) = gated();
    let store = Hinted::open(MemoryStore::new(), hints, 2000).unwrap();
    let hold = |key| store.hold(NodeId(1), key, [1].into());

    let mut held = vec![hold(0)];
    assert_eq!(appends.recv().await, Some(1));
    held.extend((1..=1000).map(hold));
    drop(gate);

    try_join_all(held).await.unwrap();
    assert_eq!(appends.recv().await, Some(1000));
}

#[tokio::test]
async fn a_hint_that_cannot_be_written_fails_alone() {
    let (hints, mut appends, gate) = gated();
    let store = Hinted::open(MemoryStore::new(), hints, 10).unwrap();
    let hold = |key| store.hold(NodeId(1), key, [1].into());

    drop(hold(0));
    appends.recv().await;
    let group = [1, UNWRITABLE, 2].map(hold);
    drop(gate);

    assert!(matches!(
        join_all(group).await[..],
        [Ok(()), Err(_), Ok(())]
    ));
    assert_eq!(store.hints_waiting(), 3);
}

#[tokio::test]
async fn stop_waits_for_a_hint_whose_request_has_ended() {
    let (hints, mut appends, gate) = gated();
    let setup = (Config::default(), members(0, 3));
    let node = start(&Network::default(), setup, MemoryStore::new(), hints);

    // The task that delivers hints is ended first, so that `stop` has nothing else to wait for.
    node.clone().stop().await;
    drop(node.replica().store().hold(NodeId(1), 1, [1].into()));
    appends.recv().await;

    let mut stop = std::pin::pin!(node.stop());
    assert!(
        tokio::time::timeout(Duration::ZERO, &mut stop)
            .await
            .is_err()
    );
    drop(gate);
    stop.await;
    assert!(appends.is_closed());
}

#[tokio::test(start_paused = true)]
async fn the_hints_of_a_key_fold_also_at_the_limit() {
    let mut config = Config::default();
    config.hints_max = 1;
    let (network, nodes) = cluster(3, &config);
    network.fail(&nodes[2], Fault::Down);

    for number in 0..300 {
        nodes[0].put(1_u64, [number].into()).await.unwrap();
    }
    quiet(&nodes).await;
    assert_eq!(nodes[0].hints_waiting(), 1);

    network.heal();
    settled(&nodes).await;
    assert_eq!(stored(&nodes[2], 1), Some((0..300).collect()));
}

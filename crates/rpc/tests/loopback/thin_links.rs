//! Peers with their default settings on a link that is slow, and whose buffers take megabytes.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_coordinator::idle_timeout::{UNLIMITED, unless_stalled};
use dynamokv_coordinator::{ReplicaError, ReplicaTransport, ReplicaWrite};
use dynamokv_handoff::repair::Request::{FetchRange, SendHints};
use dynamokv_handoff::repair::Transport;
use dynamokv_handoff::{Entry, Page, RangeRequest};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_rpc::{AddressBook, Connector, Peers, PeersConfig};
use dynamokv_testkit::Pipes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::time::{Instant, sleep};

use crate::fakes::{Barrier, FakePeer, NODE, fence, key, siblings, write};
use crate::peers::builder;

const ADDRESS: &str = "far:1";
const BUFFER_BYTES: usize = 8 << 20;
/// The link carries so much in each tick, so a large value needs 40 s.
const TICK_BYTES: usize = 10_000;
const TICK: Duration = Duration::from_millis(100);
const LARGE_BYTES: usize = 4_000_000;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Default)]
struct ThinLink {
    pipes: Pipes,
    is_cut: Arc<AtomicBool>,
}

impl ThinLink {
    async fn carry(
        self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut piece = vec![0; TICK_BYTES];
        while let count @ 1.. = from.read(&mut piece).await? {
            sleep(TICK).await;
            if self.is_cut.load(Relaxed) {
                pending::<()>().await;
            }
            to.write_all(&piece[..count]).await?;
        }
        to.shutdown().await
    }
}

impl Connector for ThinLink {
    type Connection = DuplexStream;

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let (from_server, to_server) = split(self.pipes.connect(address).await?);
        let (near, far) = duplex(BUFFER_BYTES);
        let (from_client, to_client) = split(far);
        tokio::spawn(self.clone().carry(from_client, to_server));
        tokio::spawn(self.clone().carry(from_server, to_client));
        Ok(near)
    }
}

impl AddressBook for ThinLink {
    fn address_of(&self, _: NodeId) -> Option<String> {
        Some(ADDRESS.to_owned())
    }
}

fn large() -> Entry {
    Entry {
        key: key("large"),
        state: siblings(1, LARGE_BYTES),
    }
}

fn start(barrier: Barrier) -> (Peers, ThinLink) {
    let page = Page {
        entries: vec![large()],
        ..Page::default()
    };
    let fake = FakePeer {
        barrier,
        hints: Ok(vec![true]),
        page: Ok(page),
        ..FakePeer::default()
    };

    let link = ThinLink::default();
    let listener = link.pipes.bind(ADDRESS).unwrap();
    tokio::spawn(builder(&Arc::new(fake)).serve(listener, pending()));
    let peers = Peers::over(Arc::new(link.clone()), PeersConfig::default(), link.clone());
    (peers, link)
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Hints,
    Page,
    Copy,
}

const CALLS: [Call; 3] = [Call::Hints, Call::Page, Call::Copy];

impl Call {
    /// Moves a large value as background work does. Returns `None` if that has stalled.
    async fn make(self, peers: &Peers) -> Option<Result<(), ReplicaError>> {
        let call = async {
            match self {
                Self::Hints => peers
                    .call(NODE, fence(), SendHints(vec![large()]), UNLIMITED)
                    .await
                    .map(drop),
                Self::Page => {
                    let request = RangeRequest {
                        partition: PartitionId(0),
                        after: None,
                        bytes_max: 1,
                        further: Vec::new(),
                        asker: None,
                    };
                    peers
                        .call(NODE, fence(), FetchRange(request), UNLIMITED)
                        .await
                        .map(drop)
                }
                Self::Copy => {
                    let copy = ReplicaWrite {
                        delta: large().state.into(),
                        ..write("large")
                    };
                    peers.write(NODE, copy, UNLIMITED).await
                }
            }
        };
        unless_stalled(TIMEOUT, || peers.last_progress(NODE), call).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_value_crosses_in_either_direction_at_its_first_attempt() {
    for call in CALLS {
        let (peers, _link) = start(Barrier::default());
        for _ in 0..2 {
            let began = Instant::now();
            assert_eq!(call.make(&peers).await, Some(Ok(())), "{call:?}");
            assert!((40..43).contains(&began.elapsed().as_secs()), "{call:?}");

            // The next message is ahead of the next ping.
            sleep(Duration::from_millis(1_900)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_dies_within_a_message_is_noticed_after_the_keep_alive() {
    for call in CALLS {
        let (peers, link) = start(Barrier::default());
        let began = Instant::now();
        tokio::spawn(async move {
            sleep(Duration::from_secs(20)).await;
            link.is_cut.store(true, Relaxed);
        });

        let outcome = call.make(&peers).await;
        assert!(
            matches!(outcome, Some(Err(ReplicaError::Lost(_)))),
            "{call:?}: {outcome:?}"
        );
        assert!((23..=24).contains(&began.elapsed().as_secs()), "{call:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_answers_only_pings_stalls_the_call() {
    let (peers, _link) = start(Barrier::closed());
    let began = Instant::now();
    assert_eq!(Call::Hints.make(&peers).await, None);
    assert!((44..47).contains(&began.elapsed().as_secs()));
}

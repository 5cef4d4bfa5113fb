//! The front end for Redis as a gateway runs it, and connections to it in memory.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use dynamokv::api::{
    Caller, ErrorKind, Failure, Outcome, Outcomes, Reason, Request, Store, Values, concurrently,
};
use dynamokv::rpc::failure_in;
use dynamokv_proto::KvRequest;
use dynamokv_redis::{Config, FrontEnd};
use dynamokv_redis_core::Reply;
use dynamokv_serve::{Listener, PauseDetector, Server};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, sleep};

use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::registers::KEYSPACE;
use crate::registers::caller::Cluster;

const STALL: Duration = Duration::from_secs(1);

/// Sends each attempt once, to any node. All repeats are left to the front end.
struct AnyNode<K> {
    kv: Arc<K>,
    places: Vec<usize>,
    dice: Mutex<Dice>,
}

impl<K: Kv> AnyNode<K> {
    async fn attempt(&self, request: Request) -> Outcome {
        let place = self.places[self.dice.lock().index(self.places.len())];
        let (answered, silence) = match request.try_into()? {
            KvRequest::Get(get) => {
                let answered = self.kv.get(place, get).await;
                (answered.map(Values::from), ErrorKind::NotApplied)
            }
            KvRequest::Put(put) => {
                let answered = self.kv.put(place, put).await;
                (answered.map(Values::from), ErrorKind::Unknown)
            }
            _ => return Err(Failure::mismatch()),
        };
        let unanswered = |kind| Failure::new(kind, Reason::Unavailable, "no answer");
        answered.map(Into::into).map_err(|error| match error {
            Unanswered::Status(status) => {
                failure_in(&status).map_or_else(|| unanswered(silence), Failure::from)
            }
            Unanswered::NotSent => unanswered(ErrorKind::NotApplied),
            Unanswered::Silence => unanswered(silence),
        })
    }
}

impl<K: Kv> Store for AnyNode<K> {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| self.attempt(request))
    }
}

/// The connections that wait to be accepted.
struct Waiting(Vec<DuplexStream>);

impl Listener for Waiting {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        match self.0.pop() {
            Some(stream) => Ok(stream),
            None => pending().await,
        }
    }
}

/// Runs a pause detector whose clock leaps now and then, as after a stall. Never completes.
pub(super) async fn stall(pauses: &PauseDetector, mut dice: Dice) {
    let leapt = Arc::new(Mutex::new(Duration::ZERO));
    let of_clock = Arc::clone(&leapt);
    pauses.set_clock(Arc::new(move || Instant::now() + *of_clock.lock()));

    let leaping = async {
        loop {
            sleep(dice.duration(Duration::ZERO, STALL * 4)).await;
            *leapt.lock() += STALL;
        }
    };
    tokio::join!(biased; pauses.run(), leaping);
}

/// Returns connections, and the future that serves them.
pub(super) fn start<const N: usize, K: Kv>(
    cluster: &Cluster<'_, K>,
    name: &str,
    pauses: Option<Arc<PauseDetector>>,
) -> ([Connection; N], impl Future<Output = ()> + use<N, K>) {
    let mut dice = Dice::new(cluster.record.plan().seed, name);
    let random = dice.number();
    let mut config = Config::default();
    config.databases.insert(0, KEYSPACE.to_owned());
    let store = AnyNode {
        kv: Arc::clone(&cluster.kv),
        places: cluster.places.clone(),
        dice: Mutex::new(dice),
    };
    let mut waiting = Waiting(Vec::new());
    let connections = [(); N].map(|()| {
        let (stream, served) = duplex(1 << 16);
        waiting.0.push(served);
        let input = BytesMut::new();
        Connection { stream, input }
    });
    let front_end = FrontEnd::new(Arc::new(store), config, random);
    let serving = Server::new(N)
        .close_after_pauses(pauses)
        .serve(waiting, front_end, pending());
    (connections, serving)
}

pub(super) struct Connection {
    stream: DuplexStream,
    input: BytesMut,
}

impl Connection {
    /// Sends inline commands as one pipeline, and returns their replies.
    pub(super) async fn send(&mut self, lines: &[&str]) -> io::Result<Vec<Reply>> {
        let sent = lines.join("\n") + "\n";
        let mut replies = Vec::new();
        self.stream.write_all(sent.as_bytes()).await?;
        while replies.len() < lines.len() {
            let mut rest = Bytes::copy_from_slice(&self.input);
            if let Some(reply) = Reply::decode(&mut rest) {
                self.input.advance(self.input.len() - rest.len());
                replies.push(reply);
            } else if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(replies)
    }
}

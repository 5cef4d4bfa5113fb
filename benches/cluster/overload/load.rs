//! The load: a fixed number of requests in progress (closed), or a fixed rate whatever their
//! outcome (open).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use dynamokv::rpc::pb::PutRequest;
use dynamokv::rpc::pb::kv_client::KvClient;
use futures_util::future::join_all;
use hdrhistogram::Histogram;
use tokio::task::LocalSet;
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::Fallible;

/// Connections to the node.
pub(crate) struct Load {
    clients: Vec<KvClient<Channel>>,
}

/// Results of one run.
pub(crate) struct Outcome {
    /// Latency of admitted requests, in microseconds.
    pub(crate) admitted: Histogram<u64>,
    /// Latency of requests refused by admission control, in microseconds.
    pub(crate) refused: Histogram<u64>,
    /// Number of other failures.
    pub(crate) failed: u64,
    /// Duration of the run.
    pub(crate) took: Duration,
}

impl Outcome {
    fn new() -> Fallible<Self> {
        Ok(Self {
            admitted: Histogram::new_with_max(LONGEST_MICROS, 3)?,
            refused: Histogram::new_with_max(LONGEST_MICROS, 3)?,
            failed: 0,
            took: Duration::ZERO,
        })
    }

    pub(crate) fn admitted_per_second(&self) -> f64 {
        self.admitted.len() as f64 / self.took.as_secs_f64()
    }

    fn note(&mut self, code: Code, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        match code {
            Code::Ok => self.admitted.saturating_record(micros),
            Code::ResourceExhausted => self.refused.saturating_record(micros),
            _ => self.failed += 1,
        }
    }
}

impl Load {
    pub(crate) async fn connect(address: &str, connections: usize) -> Fallible<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true);
        let mut clients = Vec::new();
        for _ in 0..connections.max(1) {
            clients.push(KvClient::new(endpoint.connect().await?));
        }
        Ok(Self { clients })
    }

    /// Keeps `under_way` requests in progress.
    pub(crate) async fn closed(&self, under_way: usize, time: Duration) -> Fallible<Outcome> {
        let outcome = RefCell::new(Outcome::new()?);
        let keys = RefCell::new(Keys::default());
        let began = Instant::now();
        let workers = (0..under_way).map(|worker| {
            let mut client = self.clients[worker % self.clients.len()].clone();
            let outcome = &outcome;
            let keys = &keys;
            async move {
                while began.elapsed() < time {
                    let request = keys.borrow_mut().next();
                    let sent = Instant::now();
                    let code = put(&mut client, request).await;
                    outcome.borrow_mut().note(code, sent.elapsed());
                }
            }
        });
        join_all(workers).await;
        let mut outcome = outcome.into_inner();
        outcome.took = began.elapsed();
        Ok(outcome)
    }

    /// Sends `rate` requests per second at random times. Each is timed from when it was due, so
    /// that a slow load generator is visible.
    pub(crate) async fn open(&self, rate: f64, time: Duration) -> Fallible<Outcome> {
        let outcome = Rc::new(RefCell::new(Outcome::new()?));
        let tasks = LocalSet::new();
        let mut keys = Keys::default();
        let began = Instant::now();
        let sending = async {
            let mut due = Duration::ZERO;
            let mut random = fastrand::Rng::with_seed(1);
            for turn in 0.. {
                // The pauses between independent arrivals are distributed exponentially.
                due += Duration::from_secs_f64(-(1.0 - random.f64()).ln() / rate);
                if due > time {
                    break;
                }
                let due = began + due;
                // Timers expire up to a millisecond late, which would count as latency of the node.
                tokio::time::sleep_until(due - TIMER_PRECISION).await;
                while Instant::now() < due {
                    tokio::task::yield_now().await;
                }
                let mut client = self.clients[turn % self.clients.len()].clone();
                let outcome = Rc::clone(&outcome);
                let request = keys.next();
                tokio::task::spawn_local(async move {
                    let code = put(&mut client, request).await;
                    outcome.borrow_mut().note(code, due.elapsed());
                });
            }
        };
        tasks.run_until(sending).await;
        let took = began.elapsed();
        tasks.await;
        let mut outcome = outcome.replace(Outcome::new()?);
        outcome.took = took;
        Ok(outcome)
    }
}

async fn put(client: &mut KvClient<Channel>, request: PutRequest) -> Code {
    match client.put(request).await {
        Ok(_) => Code::Ok,
        Err(status) => status.code(),
    }
}

/// Each write has its own key, since siblings are not measured here.
#[derive(Default)]
struct Keys(u64);

impl Keys {
    fn next(&mut self) -> PutRequest {
        self.0 += 1;
        PutRequest {
            key: format!("{:016}", self.0).into(),
            value: vec![7; 100].into(),
            ..PutRequest::default()
        }
    }
}

const TIMER_PRECISION: Duration = Duration::from_millis(2);
/// Greatest latency that is recorded.
const LONGEST_MICROS: u64 = 60_000_000;

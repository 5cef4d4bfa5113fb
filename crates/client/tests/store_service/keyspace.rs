//! A last-writer keyspace without data, whose reads are all degraded.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use dynamokv::rpc::KvFrontEnd;
use dynamokv_api::crdt::Elements;
use dynamokv_api::{
    Caller, Deleted, ErrorKind, Failure, Item, Items, NodeId, Operation, Outcome, Outcomes, Reason,
    Request, Store, Trusted, Values, concurrently,
};
use dynamokv_client::Context;
use tokio::time::Instant;

/// The name of a keyspace that keeps siblings instead.
pub(crate) const CARTS: &str = "carts";

pub(crate) struct Keyspace {
    start: Instant,
    /// The failures of the next writes that are in time.
    failures: Mutex<VecDeque<Failure>>,
    deadlines: Mutex<Vec<Option<u64>>>,
}

impl Keyspace {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            failures: Mutex::default(),
            deadlines: Mutex::default(),
        })
    }

    /// The clock is decades from that of the machine.
    pub(crate) fn clock_ms(&self) -> u64 {
        1_000_000 + self.start.elapsed().as_millis() as u64
    }

    pub(crate) fn fail(&self, writes: usize, failure: Failure) {
        *self.failures.lock().unwrap() = vec![failure; writes].into();
    }

    /// Takes the deadlines of all attempts so far.
    pub(crate) fn deadlines(&self) -> Vec<Option<u64>> {
        std::mem::take(&mut self.deadlines.lock().unwrap())
    }

    fn write(&self, deadline_ms: Option<u64>, clock_ms: Option<u64>) -> Result<(), Failure> {
        self.deadlines.lock().unwrap().push(deadline_ms);
        match deadline_ms.zip(clock_ms) {
            Some((deadline_ms, clock_ms)) if deadline_ms < clock_ms => Err(too_late(clock_ms)),
            _ => self
                .failures
                .lock()
                .unwrap()
                .pop_front()
                .map_or(Ok(()), Err),
        }
    }

    fn serve(&self, mut request: Request) -> Outcome {
        if let Some(deadline_ms) = request.operation.deadline_of_removal() {
            self.write(*deadline_ms, Some(self.clock_ms()))?;
        }

        let is_probe = dynamokv_api::Probe::of(&request).is_some();
        let mut values = Values::new(request.key.clone(), Vec::new(), NodeId(1));
        values.last_writer = request.keyspace != CARTS;
        values.clock_ms = values.last_writer.then(|| self.clock_ms());

        match &request.operation {
            Operation::Mutation(write) => self.write(write.attempt.deadline_ms, values.clock_ms)?,
            Operation::Crdt(_) => return Ok(Elements::default().into()),
            Operation::DeleteRange(_) | Operation::DeleteKey(_) => {
                return Ok(Deleted::new(0, None).into());
            }
            Operation::Range(_) => {
                let item = Item::new("sort".into(), Vec::new(), Bytes::new(), false);
                let mut items = Items::new(vec![item], None);
                items.degraded = true;
                return Ok(items.into());
            }
            // On a slow machine the client sends probes, which a node answers without a read.
            _ => values.degraded = !is_probe,
        }
        Ok(values.into())
    }
}

impl Store for Keyspace {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move { self.serve(request) })
    }
}

pub(crate) fn too_late(clock_ms: u64) -> Failure {
    let mut failure = Failure::new(ErrorKind::NotApplied, Reason::TooLate, "too late");
    failure.clock_ms = Some(clock_ms);
    failure
}

pub(crate) fn front_end(store: impl Store) -> KvFrontEnd {
    KvFrontEnd::standalone(store).local_caller(Arc::new(Trusted))
}

pub(crate) fn put(number: usize) -> dynamokv_client::Operation {
    dynamokv_client::Operation::put(number.to_string(), "v", Context::new())
}

//! Versioned keys of the only member of a cluster. All acknowledged writes are on this one disk.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv::rpc::pb::{PutRequest, Value};
use dynamokv::vclock::{Dot, EpochLease};
use tonic::Status;

use crate::rounds;
use dynamokv_testkit::Client;
use dynamokv_testkit::process::Process;
use dynamokv_testkit::seeded_rng::SeededRng;

const WRITERS: usize = 4;
const KEYS_OF_A_WRITER: u64 = 24;
const VALUE_BYTES_MAX: u64 = 4 << 10;

/// The values under one key.
type Siblings = BTreeSet<Vec<u8>>;

/// What one key may hold.
#[derive(Default)]
struct Known {
    /// The acknowledged values.
    acknowledged: Siblings,
    /// The values if the last write, which got no answer, was applied.
    tried: Option<Siblings>,
    /// The context of the last reply.
    context: Vec<u8>,
}

#[derive(Default)]
pub struct Writer {
    name: usize,
    known: BTreeMap<String, Known>,
    client: Option<(String, Client)>,
    /// Writes since the last start of the node, by key.
    written: Vec<(String, Value)>,
}

pub struct Keys {
    writers: Vec<Writer>,
    numbers: Numbers,
}

impl Default for Keys {
    fn default() -> Self {
        let writer = |name| Writer {
            name,
            ..Writer::default()
        };
        Self {
            writers: (0..WRITERS).map(writer).collect(),
            numbers: Numbers::default(),
        }
    }
}

impl rounds::Keys for Keys {
    type Writer = Writer;

    const OPTIONS: &'static [&'static str] = &[
        "--bootstrap",
        "--replicas=1",
        "--read-quorum=1",
        "--write-quorum=1",
        "--partitions=16",
    ];

    async fn check(&mut self, node: &Process) {
        let client = node.client();
        client.await_quarantine_end().await;

        for writer in &mut self.writers {
            for (key, value) in writer.written.drain(..) {
                self.numbers.written(&key, &value);
            }
        }
        let status = client.status().await;
        self.numbers
            .on_start(status.generation, status.opened_clean);
        for (key, known) in self.writers.iter_mut().flat_map(|writer| &mut writer.known) {
            let read = client.get(key).await.unwrap();
            let found: Siblings = read
                .values
                .iter()
                .map(|value| value.value.to_vec())
                .collect();
            assert_eq!(
                found.len(),
                read.values.len(),
                "{key}: a value is there twice"
            );
            let tried = known.tried.take();
            assert!(
                found == known.acknowledged || Some(&found) == tried.as_ref(),
                "{key} has {} values; {} were acknowledged, {:?} stand there if the last write was applied",
                found.len(),
                known.acknowledged.len(),
                tried.map(|tried| tried.len()),
            );
            for value in &read.values {
                self.numbers.found(key, value);
            }
            known.acknowledged = found;
            known.context = read.context.to_vec();
        }
    }

    fn writers(&mut self) -> Vec<Writer> {
        std::mem::take(&mut self.writers)
    }

    fn take_back(&mut self, writer: Writer) {
        self.writers.push(writer);
    }

    async fn write(writer: &mut Writer, address: &str, rng: &mut SeededRng) -> Result<(), Status> {
        let client = writer.client(address);
        let key = format!("{}-{}", writer.name, rng.below(KEYS_OF_A_WRITER));
        let known = writer.known.entry(key.clone()).or_default();
        if rng.one_in(6) && !known.context.is_empty() {
            known.tried = Some(Siblings::new());
            let reply = client.delete(&key, &known.context).await?;
            known.context = reply.context.to_vec();
            known.acknowledged = Siblings::new();
        } else {
            let value = rng.bytes(VALUE_BYTES_MAX);
            // Without a context, a write is concurrent with all others.
            let blind = rng.one_in(4) && known.acknowledged.len() < 4;
            let mut after = if blind {
                known.acknowledged.clone()
            } else {
                Siblings::new()
            };
            after.insert(value.clone());
            known.tried = Some(after.clone());
            let put = PutRequest {
                key: key.clone().into(),
                value: value.clone().into(),
                context: if blind {
                    Vec::new()
                } else {
                    known.context.clone()
                }
                .into(),
                return_values: true,
                ..PutRequest::default()
            };
            let reply = client.put_request(put).await?;
            known.context = reply.context.to_vec();
            known.acknowledged = after;
            let written = reply.values.into_iter().find(|shown| shown.value == value);
            writer.written.extend(written.map(|value| (key, value)));
        }
        known.tried = None;
        Ok(())
    }
}

impl Writer {
    fn client(&mut self, address: &str) -> Client {
        match &self.client {
            Some((known, client)) if known == address => client.clone(),
            _ => {
                let client = Client::new(address);
                self.client = Some((address.to_owned(), client.clone()));
                client
            }
        }
    }
}

/// One run of the node.
#[derive(Clone, Copy, Default)]
struct Life {
    generation: u64,
    /// Grows with each unclean stop. No epoch may be used any more after one.
    incarnation: u64,
}

/// The dots that the node has issued so far.
#[derive(Default)]
struct Numbers {
    previous: Life,
    present: Life,
    values: BTreeMap<Dot, Vec<u8>>,
    /// The key and the incarnation for which each epoch was taken.
    epochs: BTreeMap<u64, (String, u64)>,
    /// The generation that leased each block of epochs.
    leases: BTreeMap<u64, u64>,
}

/// Size of a leased block of epochs.
const BLOCK: u64 = 1 << 14;

impl Numbers {
    fn on_start(&mut self, generation: u64, clean: bool) {
        assert!(
            generation > self.present.generation,
            "a generation came twice"
        );
        self.previous = self.present;
        self.present = Life {
            generation,
            incarnation: self.present.incarnation + u64::from(!clean),
        };
    }

    /// Records a value that was written in this run.
    fn written(&mut self, key: &str, value: &Value) {
        let dot = self.note(key, value, self.present);
        let (_, incarnation) = self.epochs[&dot.actor.epoch.0];
        assert_eq!(
            incarnation, self.present.incarnation,
            "{dot}: an epoch went on after an unclean stop"
        );
    }

    /// Records a value that was written before this run, perhaps in the one before.
    fn found(&mut self, key: &str, value: &Value) {
        self.note(key, value, self.previous);
    }

    fn note(&mut self, key: &str, value: &Value, life: Life) -> Dot {
        let dot: Dot = value.clock.parse().unwrap();
        let known = self
            .values
            .entry(dot)
            .or_insert_with(|| value.value.to_vec());
        assert_eq!(*known, value.value, "{dot} was issued for two values");
        let epoch = dot.actor.epoch.0;
        if let Some((of, _)) = self.epochs.get(&epoch) {
            assert_eq!(of, key, "{dot}: the epoch was taken for two keys");
            return dot;
        }
        self.epochs
            .insert(epoch, (key.to_owned(), life.incarnation));
        if dot.counter > 1 {
            // The dot belongs to a delete, whose dot is never visible. It may be from an earlier
            // run.
            return dot;
        }
        let block = (epoch >> EpochLease::RANDOM_BITS) / BLOCK;
        let leased_by = self.leases.entry(block).or_insert(life.generation);
        assert_eq!(
            *leased_by, life.generation,
            "{dot}: a block of epochs was leased twice"
        );
        dot
    }
}

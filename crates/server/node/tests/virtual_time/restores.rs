//! Counters, sets and maps through sequences of exports, imports, backups and restores.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Expiry, Kind};
use dynamokv::api::{Request, Store, Trusted};
use dynamokv::rpc::pb::RestoreMode::{self, Fill, Merge, Overwrite};
use dynamokv::rpc::pb::{
    ReadRecordsRequest, Record, RecordValue, RestoreBatchRequest, RestoreBatchResponse,
    WriteRecordsRequest,
};
use dynamokv::storage::crdt::{End, LIFETIME_SORT, Lifetime};
use dynamokv_testkit::by_tier;
use dynamokv_testkit::seeded_rng::SeededRng;
use futures_util::FutureExt;
use tokio::time::sleep;

use super::cluster::{Network, Node, members, order, until};

const MINUTE: Duration = Duration::from_secs(60);

async fn start() -> Node {
    let [node] = members(1, &Network::with_default_times()).await;
    until(async || order(&node, "sliding", "crdt-ttl-s=60").await.is_ok()).await;
    node
}

/// A keyspace, whose keys are named after their types.
struct Space<'a> {
    node: &'a Node,
    name: String,
}

impl<'a> Space<'a> {
    fn of(node: &'a Node, name: impl Into<String>) -> Self {
        let name = name.into();
        Self { node, name }
    }

    /// Creates the keyspace at its first use, and lets the clock move on.
    async fn prepare(&self) {
        if super::cluster::keyspace(self.node, &self.name)
            .await
            .is_none()
        {
            order(self.node, &self.name, "create").await.unwrap();
        }
        sleep(Duration::from_millis(2)).await;
    }

    async fn send(&self, kind: Kind, action: Action) -> Elements {
        self.prepare().await;
        let request = Request::new(&self.name, kind.name(), Crdt::new(kind, action));
        self.node.service().send(&Trusted, request).await.unwrap()
    }

    async fn add(&self, field: &'static str, amount: i64) {
        let name = field.into();
        self.send(Kind::Map, Action::Add { name, amount }).await;
    }

    async fn expire(&self, ttl: Duration) -> Option<u64> {
        self.send(Kind::Map, Action::Expire(Expiry::After(ttl)))
            .await
            .expires_ms
    }

    /// Returns the numbers of the map, and its expiry.
    async fn map(&self) -> (Vec<i64>, Option<u64>) {
        let from = Bytes::new();
        let page = self
            .send(Kind::Map, Action::List { from, limit: None })
            .await;
        let numbers = page.elements.iter().filter_map(|field| field.number);
        (numbers.collect(), page.expires_ms)
    }

    async fn read(&self, states: bool, bytes_max: u32) -> Vec<Record> {
        let mut request = ReadRecordsRequest {
            keyspaces: vec![self.name.clone()],
            states,
            bytes_max,
            ..ReadRecordsRequest::default()
        };
        let mut records = Vec::new();
        loop {
            let page = self
                .node
                .service()
                .read_records(&Trusted, request.clone())
                .await
                .unwrap();
            records.extend(page.records);
            if page.next.is_empty() {
                return records;
            }
            request.cursor = page.next;
        }
    }

    async fn backup(&self) -> Vec<Record> {
        self.read(true, 0).await
    }

    async fn export(&self) -> Vec<Record> {
        self.read(false, 0).await
    }

    async fn receive(&self, records: &[Record]) -> Vec<Record> {
        self.prepare().await;
        let moved = |record: &Record| Record {
            keyspace: self.name.clone(),
            ..record.clone()
        };
        records.iter().map(moved).collect()
    }

    async fn import(&self, records: &[Record]) {
        let records = self.receive(records).await;
        let request = WriteRecordsRequest {
            records,
            ttl_ms: None,
        };
        let written = self.node.service().write_records(&Trusted, request).await;
        assert_eq!(written.unwrap().failures, []);
    }

    async fn restore(&self, mode: RestoreMode, records: &[Record]) -> RestoreBatchResponse {
        let mut request = RestoreBatchRequest::default();
        request.mode = mode.into();
        request.records = self.receive(records).await;

        let response = self
            .node
            .service()
            .restore_batch(&Trusted, request)
            .await
            .unwrap();
        assert_eq!(response.failures, []);
        response
    }

    /// Merges records one by one, and checks what is reported of each.
    async fn merge(&self, backup: &[Record]) {
        for record in backup.chunks(1) {
            let stored = self.backup().await;
            let shown = contents(&self.export().await);
            let response = self.restore(Merge, record).await;

            if response.kept > 0 {
                assert_eq!(self.backup().await, stored);
            } else if response.unchanged + response.expired > 0 {
                assert_eq!(contents(&self.export().await), shown);
            }
        }
    }
}

/// Returns the number of each element of an export, or 0 for a member.
fn contents(export: &[Record]) -> BTreeMap<Bytes, i64> {
    let content = |record: &Record| {
        let digits = str::from_utf8(&record.values.last()?.value).unwrap();
        Some((record.sort.clone(), digits.parse().unwrap_or(0)))
    };
    export.iter().filter_map(content).collect()
}

/// Each addition is another power of four, so one that counts twice sets an odd bit.
async fn run_model(seed: u64) {
    let node = start().await;
    let mut rng = SeededRng::seeded(seed);
    let mut below = |limit: usize| rng.below(limit as u64) as usize;
    let mut spaces = ["a", "b"].map(|name| Space::of(&node, name));
    let mut amounts = (0..31).map(|power| 4_i64.pow(power));
    let mut copies = vec![(Vec::new(), Vec::new())];

    for step in 0..80 {
        let space = &mut spaces[below(2)];
        let (backup, export) = copies[below(copies.len())].clone();
        let kind = Kind::ALL[below(Kind::ALL.len())];
        let name = Bytes::from(if kind == Kind::Counter { "" } else { "x" });

        let mut expected = BTreeMap::new();
        match below(15) {
            0..4 if kind == Kind::Set => {
                let entries = vec![Entry::field(name, "")];
                space.send(kind, Action::Put { entries, ttl: None }).await;
            }
            0..4 => {
                let amount = amounts.next().unwrap_or(0);
                space.send(kind, Action::Add { name, amount }).await;
            }
            4 => drop(
                space
                    .send(kind, Action::Delete { from: Bytes::new() })
                    .await,
            ),
            5..8 => copies.push((space.backup().await, space.export().await)),
            // As a clear does, this leaves no tombstones.
            8 => space.name = format!("cleared-{step}"),
            9 => {
                space.name = format!("filled-{step}");
                space.restore(Fill, &backup).await;
                expected = contents(&export);
            }
            10 => {
                space.import(&export).await;
                expected = contents(&export);
            }
            11 => {
                space.restore(Overwrite, &backup).await;
                expected = contents(&export);
            }
            _ => space.merge(&backup).await,
        }

        let found = contents(&space.export().await);
        let is_back = expected
            .iter()
            .all(|(sort, number)| found.get(sort) == Some(number));
        let counts_once = found
            .values()
            .all(|number| number & !0x1555_5555_5555_5555 == 0);
        assert!(
            is_back && counts_once,
            "seed {seed}, step {step}: {found:x?}"
        );
    }
}

/// `SEEDS=1000` in the environment runs more sequences.
#[test]
fn nothing_counts_twice_and_what_is_skipped_is_untouched() {
    let seeds = std::env::var("SEEDS").map_or(by_tier(4, 20), |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().start_paused(true).build().unwrap();
        runtime.block_on(run_model(seed));
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_adds_to_an_imported_number_only_what_that_cannot_contain() {
    let node = start().await;
    let [first, copy, cleared, stale] = ["a", "b", "c", "d"].map(|name| Space::of(&node, name));
    first.add("milk", 100).await;
    stale.restore(Fill, &first.backup().await).await;

    copy.import(&first.export().await).await;
    assert_eq!(copy.restore(Merge, &first.backup().await).await.kept, 1);
    copy.add("milk", 20).await;

    first.add("milk", 1).await;
    cleared.add("milk", 5).await;
    for (space, number) in [(first, 101), (cleared, 125), (stale, 120)] {
        space.merge(&copy.backup().await).await;
        assert_eq!(space.map().await.0, [number]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_expiry_travels_with_its_key_and_what_has_expired_stays_away() {
    let node = start().await;
    let source = Space::of(&node, "source");
    source.add("milk", 1).await;
    source.add("tea", 2).await;
    let end_ms = source.expire(MINUTE).await;

    // Each page has one record, so the cursor must carry the lifetime.
    let backup = source.read(true, 1).await;
    assert_eq!(backup.len(), 2);
    for mode in [Fill, Merge, Overwrite] {
        let target = Space::of(&node, format!("early-{}", mode as i32));
        target.restore(mode, &backup[1..]).await;
        assert_eq!(target.map().await, (vec![2], end_ms));
    }

    sleep(MINUTE + Duration::from_secs(1)).await;
    assert_eq!(contents(&source.read(false, 1).await), BTreeMap::new());

    let target = Space::of(&node, "late");
    target.add("milk", 7).await;
    for mode in [Fill, Merge, Overwrite] {
        assert_eq!(target.restore(mode, &backup).await.expired, 2);
        assert_eq!(target.map().await, (vec![7], None));
    }
}

#[tokio::test(start_paused = true)]
async fn the_old_expiry_of_a_key_does_not_take_what_is_brought_back() {
    let node = start().await;
    let space = Space::of(&node, "shop");
    space.add("milk", 3).await;
    let backup = space.backup().await;
    let export = space.export().await;

    space.expire(MINUTE).await;
    space.restore(Overwrite, &backup).await;
    assert_eq!(space.map().await, (vec![3], None));

    space.expire(MINUTE).await;
    space
        .send(Kind::Map, Action::Remove(vec!["milk".into()]))
        .await;
    space.import(&export).await;
    assert_eq!(space.map().await, (vec![3], None));

    for is_import in [true, false] {
        space.add("tea", 1).await;
        space.expire(Duration::from_millis(1)).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(space.restore(Merge, &backup).await.kept, 1);

        match is_import {
            true => space.import(&export).await,
            false => drop(space.restore(Overwrite, &backup).await),
        }
        sleep(2 * MINUTE).await;
        assert_eq!(space.map().await, (vec![3], None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_keeps_the_later_change_of_an_expiry() {
    let node = start().await;
    let [source, target] = ["source", "target"].map(|name| Space::of(&node, name));
    source.add("milk", 3).await;
    source.expire(9 * MINUTE).await;
    let first = source.backup().await;
    let end_ms = source.expire(MINUTE).await;

    target.restore(Fill, &first).await;
    for backup in [source.backup().await, first] {
        target.merge(&backup).await;
        assert_eq!(target.map().await, (vec![3], end_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn all_that_arrives_in_a_keyspace_with_a_crdt_ttl_expires() {
    let node = start().await;
    let [source, target] = ["source", "sliding"].map(|name| Space::of(&node, name));

    for mode in [Some(Fill), Some(Merge), Some(Overwrite), None] {
        source.add("milk", 3).await;
        match mode {
            Some(mode) => drop(target.restore(mode, &source.backup().await).await),
            None => target.import(&source.export().await).await,
        }
        assert_eq!(target.map().await.0.len(), 1, "{mode:?}");

        sleep(MINUTE + Duration::from_secs(1)).await;
        assert_eq!(target.map().await, (vec![], None), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_gives_no_old_expiry_to_a_key_that_was_written_without_one() {
    let node = start().await;
    let [source, target] = ["source", "target"].map(|name| Space::of(&node, name));
    source.add("milk", 3).await;
    source.expire(MINUTE).await;
    target.add("tea", 1).await;

    target.merge(&source.backup().await).await;
    assert_eq!(target.map().await, (vec![3, 1], None));
}

#[tokio::test(start_paused = true)]
async fn batches_that_share_a_key_give_it_the_expiry_of_their_file() {
    let nodes = members::<3>(3, &Network::with_majorities()).await;
    let source = Space::of(&nodes[0], "source");
    source.add("milk", 3).await;
    source.add("tea", 1).await;
    let end_ms = source.expire(10 * MINUTE).await;

    // As `import` does, move the expiry from its own record into that of each element.
    let mut elements = source.export().await;
    elements.retain(|record| record.sort != LIFETIME_SORT);
    let lifetime = Lifetime::default().ending(End::At(end_ms.unwrap()));
    for record in &mut elements {
        record.values.push(RecordValue {
            content_type: Some(lifetime.content_type().to_string()),
            ..RecordValue::default()
        });
    }

    // The first batch overtakes the second one after each of that one's steps in turn.
    for steps in 0..12 {
        let name = format!("sliding-{steps}");
        order(&nodes[0], &name, "crdt-ttl-s=86400").await.unwrap();
        let target = Space::of(&nodes[0], name);

        let mut second = pin!(target.import(&elements[1..]));
        let mut has_ended = false;
        for _ in 0..steps {
            has_ended = has_ended || (&mut second).now_or_never().is_some();
            sleep(Duration::from_millis(20)).await;
        }
        target.import(&elements[..1]).await;
        if !has_ended {
            second.await;
        }

        assert_eq!(target.map().await, (vec![3, 1], end_ms), "{steps}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_import_extends_a_key_that_has_its_values_already() {
    let node = start().await;
    let [source, target] = ["source", "sliding"].map(|name| Space::of(&node, name));
    source.add("milk", 3).await;

    for _ in 0..2 {
        target.import(&source.export().await).await;
        sleep(MINUTE * 3 / 4).await;
        assert_eq!(target.map().await.0, [3]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_export_does_not_shorten_the_life_of_a_key() {
    let node = start().await;
    let space = Space::of(&node, "shop");
    space.add("milk", 3).await;
    space.expire(MINUTE).await;

    // The command line turns the row of the expiry into the note that a backup has.
    let note = space.backup().await.remove(0).values;
    let mut milk = space.export().await.pop().unwrap();
    milk.values.extend(note);

    space.add("tea", 1).await;
    let end_ms = space.expire(9 * MINUTE).await;
    space.import(&[milk]).await;
    assert_eq!(space.map().await, (vec![3, 1], end_ms));
}

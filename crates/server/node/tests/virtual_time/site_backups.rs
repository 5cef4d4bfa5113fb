//! Backups and restores of two sites, also when only one is left.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use dynamokv::rpc::pb::{ReadRecordsRequest, Record, RestoreBatchRequest, RestoreMode};
use dynamokv_api::{Failure, Get, Request, Store, Trusted, Values, Write};
use dynamokv_proto::gaps::Gap;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, ROUND_TRIP, members, order, set_keyspace, until};
use super::site_registers::cluster;

const KEYS: usize = 24;

#[derive(Default)]
pub(crate) struct Backup {
    records: Vec<Record>,
    gaps: BTreeSet<Gap>,
}

pub(crate) async fn back_up(
    through: &Node,
    keyspace: &str,
    r: Option<u32>,
) -> Result<Backup, Failure> {
    let mut request = ReadRecordsRequest {
        keyspaces: vec![keyspace.to_owned()],
        states: true,
        r,
        ..ReadRecordsRequest::default()
    };

    let mut backup = Backup::default();
    loop {
        let page = through
            .service()
            .read_records(&Trusted, request.clone())
            .await?;
        let gaps = page.lost.iter().map(|lost| Gap::noted_in(lost).unwrap().0);
        backup.gaps.extend(gaps);
        backup.records.extend(page.records);
        if page.next.is_empty() {
            return Ok(backup);
        }
        request.cursor = page.next;
    }
}

/// Returns the number of records that have failed.
pub(crate) async fn restore(
    through: &Node,
    backup: &Backup,
    keyspace: &str,
    mode: RestoreMode,
) -> usize {
    let mut request = RestoreBatchRequest::default();
    request.records.clone_from(&backup.records);
    request.mode = mode.into();
    for record in &mut request.records {
        record.keyspace = keyspace.to_owned();
    }

    let restored = through.service().restore_batch(&Trusted, request).await;
    restored.unwrap().failures.len()
}

async fn put_all(through: &Node, keyspace: &str, value: &'static str) {
    put_first(through, keyspace, KEYS, value).await;
}

async fn put_first(through: &Node, keyspace: &str, keys: usize, value: &'static str) {
    let put = async |key: usize| {
        let request = Request::new(keyspace, key.to_string(), Write::put(value));
        let _: Values = through.service().send(&Trusted, request).await.unwrap();
    };
    join_all((0..keys).map(put)).await;
}

async fn check_all(through: &Node, keyspace: &str, value: &str) {
    for key in 0..KEYS {
        let request = Request::new(keyspace, key.to_string(), Get::default());
        let read: Values = through.service().send(&Trusted, request).await.unwrap();
        assert_eq!(
            Vec::from_iter(read.values.iter().map(|it| &it.bytes)),
            [value]
        );
    }
}

/// Cuts these nodes off, and waits until they have noticed it.
async fn leave_only(network: &Network, left: &[&Node]) {
    *network.apart.lock() = left.iter().map(|node| node.id()).collect();
    until(async || left.iter().all(|node| node.view().live.len() == left.len())).await;
}

/// Returns the values of a backup of `locks`, and the number of keys that it has read one by one.
async fn values_and_reads(network: &Network, through: &Node) -> (Vec<Bytes>, usize) {
    network.listed_reads.store(0, Relaxed);
    let backup = back_up(through, "locks", None).await.unwrap();
    let values = backup.records.into_iter().flat_map(|record| record.values);
    let values = values.map(|value| value.value).collect();
    (values, network.listed_reads.load(Relaxed))
}

/// Returns nodes with three replicas of the linearizable keyspace `locks`.
async fn with_locks<const COUNT: usize>(network: &Network) -> [Node; COUNT] {
    let nodes = members(3, network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn a_backup_reads_no_register_alone_on_which_its_owners_agree() {
    let network = Network::with_required_catch_up();
    let nodes: [Node; 4] = with_locks(&network).await;

    for keys in [10, 200] {
        put_first(&nodes[0], "locks", keys, "value").await;
        sleep(ROUND_TRIP).await;

        let (values, reads) = values_and_reads(&network, &nodes[1]).await;
        assert_eq!((values, reads), (vec![Bytes::from("value"); keys], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_takes_no_value_of_a_register_that_only_its_own_node_has() {
    let network = Network::with_required_catch_up();
    let nodes: [Node; 3] = with_locks(&network).await;
    put_all(&nodes[0], "locks", "old").await;

    *network.apart.lock() = [nodes[2].id()].into();
    put_all(&nodes[0], "locks", "new").await;

    // Only one other owner answers, so no two votes are equal.
    *network.apart.lock() = [nodes[1].id()].into();
    let (values, _) = values_and_reads(&network, &nodes[2]).await;
    assert_eq!(values, ["new"; KEYS]);
}

#[tokio::test(start_paused = true)]
async fn the_site_that_is_left_gives_all_that_it_has_and_names_the_gaps() {
    let network = Network::of_two_sites();
    let nodes = cluster(&network).await;
    let left = &nodes[1];
    for keyspace in ["near", "locks"] {
        put_all(&nodes[0], keyspace, "old").await;
        assert!(
            back_up(left, keyspace, Some(1))
                .await
                .unwrap()
                .gaps
                .is_empty()
        );
    }

    // The node of the backup misses the last writes, which its neighbours have.
    network.apart.lock().insert(left.id());
    put_all(&nodes[0], "locks", "new").await;
    leave_only(&network, &[left, &nodes[3], &nodes[5]]).await;

    let began = Instant::now();
    for (keyspace, gap) in [("near", Gap::Outdated), ("locks", Gap::Unconfirmed)] {
        assert!(back_up(left, keyspace, None).await.is_err());

        let backup = back_up(left, keyspace, Some(1)).await.unwrap();
        assert_eq!(backup.records.len(), KEYS);
        assert_eq!(backup.gaps, [gap].into());
        let mut registers = backup.records.iter().flat_map(|record| &record.values);
        assert!(registers.all(|register| register.value == "new"));
    }
    assert!(began.elapsed() < ROUND_TRIP);

    // In the other site, two owners and a fallback make up the default W.
    let backup = back_up(left, "default", Some(1)).await.unwrap();
    assert_eq!(backup.gaps, [Gap::Outdated].into());

    // A single node has only some of the partitions.
    leave_only(&network, &[left]).await;
    for keyspace in ["near", "locks"] {
        let backup = back_up(left, keyspace, Some(1)).await.unwrap();
        assert!((1..KEYS).contains(&backup.records.len()));
        assert!(backup.gaps.contains(&Gap::Missing));
    }
}

#[tokio::test(start_paused = true)]
async fn backups_and_overwrites_see_what_only_the_other_site_has() {
    let network = Network::of_two_sites();
    let nodes = cluster(&network).await;
    network.keeps_hints.store(true, Relaxed);
    let put_in_one_site = async |value| {
        let site = nodes.iter().step_by(2).map(|node| node.id());
        network.apart.lock().extend(site);
        put_all(&nodes[0], "near", value).await;
        sleep(2 * ROUND_TRIP).await;
        network.apart.lock().clear();
        until(async || nodes.iter().all(|node| node.view().live.len() == 6)).await;
    };

    put_in_one_site("good").await;
    let backup = back_up(&nodes[1], "near", None).await.unwrap();
    assert_eq!(backup.records.len(), KEYS);
    assert!(backup.gaps.is_empty());

    put_in_one_site("bad").await;
    assert_eq!(
        restore(&nodes[1], &backup, "near", RestoreMode::Overwrite).await,
        0
    );
    sleep(2 * ROUND_TRIP).await;
    check_all(&nodes[0], "near", "good").await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_writes_with_the_named_quorum_of_its_keyspace() {
    let network = Network::of_two_sites();
    let nodes = cluster(&network).await;
    let each_zone = "read-quorum=local write-quorum=each-zone";
    order(&nodes[0], "both", each_zone).await.unwrap();
    put_all(&nodes[0], "default", "v").await;
    let backup = back_up(&nodes[0], "default", None).await.unwrap();

    assert_eq!(
        restore(&nodes[0], &backup, "both", RestoreMode::Fill).await,
        0
    );
    let left = &nodes[1];
    leave_only(&network, &[left, &nodes[3], &nodes[5]]).await;
    check_all(left, "both", "v").await;

    assert_eq!(
        restore(left, &backup, "both", RestoreMode::Fill).await,
        KEYS
    );
    assert_eq!(
        restore(left, &backup, "near", RestoreMode::Overwrite).await,
        0
    );
    check_all(left, "near", "v").await;
}

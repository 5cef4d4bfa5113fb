//! The streaming scheduler in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Instant;

use dynamokv_handoff::{
    GainedPartition, PageFetch, Positions, Progress, StoredPage, Stream, Transfer, TransferConfig,
};
use dynamokv_ring::{NodeId, PartitionId};
use proptest::prelude::*;

use crate::support::*;

const P: PartitionId = PartitionId(5);

fn config() -> TransferConfig {
    TransferConfig {
        partitions_max: at_most(2),
        page_bytes: at_most(100),
        bytes_per_second: NonZeroU64::MAX,
        backoff_min: ms(100),
        backoff_max: ms(1_000),
    }
}

/// A gained partition that needs `needed` of the sources.
fn gain(partition: PartitionId, sources: &[u64], needed: usize) -> GainedPartition {
    let sources: Vec<NodeId> = sources.iter().copied().map(NodeId).collect();
    let write_quorum = NonZeroUsize::new(sources.len() + 1 - needed).unwrap();
    GainedPartition::of_quorum(partition, &sources, write_quorum, &BTreeSet::new())
}

fn pull(source: u64, after: Option<&str>) -> Option<PageFetch> {
    Some(PageFetch {
        partition: P,
        source: NodeId(source),
        after: after.map(key),
        further: Vec::new(),
    })
}

#[test]
fn a_partition_is_complete_when_its_replaced_owner_was_read_to_the_end() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), [GainedPartition::of_replaced(P, NodeId(1))]);
    assert_eq!(transfer.poll(now), pull(1, None));
    assert_eq!(
        transfer.poll(now),
        None,
        "a partition is read by one page at a time"
    );
    assert!(!transfer.on_page(P, NodeId(1), Some(key("m")), 7, 70, now));
    assert_eq!(transfer.poll(now), pull(1, Some("m")));
    assert!(!transfer.is_complete());
    assert!(transfer.on_page(P, NodeId(1), None, 3, 30, now));
    assert!(transfer.is_complete());
    assert_eq!(
        (transfer.poll(now), transfer.next_wakeup(now)),
        (None, None)
    );
    let expected = Progress {
        partitions: 1,
        complete: 1,
        items: 10,
        bytes: 100,
        bytes_per_second: 100_000,
        ..Progress::default()
    };
    assert_eq!(transfer.progress(), expected);
}

#[test]
fn a_replaced_owner_is_waited_for_and_resumed_where_it_stopped() {
    let mut now = Instant::now();
    let mut transfer = Transfer::new(config(), [GainedPartition::of_replaced(P, NodeId(1))]);
    transfer.poll(now);
    transfer.on_page(P, NodeId(1), Some(key("m")), 1, 1, now);
    for wait in [100, 200, 400, 800, 1_000, 1_000] {
        assert_eq!(transfer.poll(now), pull(1, Some("m")));
        transfer.on_failed(P, NodeId(1), now);
        assert_eq!(
            (transfer.poll(now), transfer.next_wakeup(now)),
            (None, Some(now + ms(wait)))
        );
        now += ms(wait);
    }
    assert_eq!(transfer.progress().failures, 6);
}

#[test]
fn a_failing_source_gives_way_to_another_and_is_resumed_if_it_is_needed() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), [gain(P, &[1, 2, 3], 2)]);
    assert_eq!(transfer.poll(now), pull(1, None));
    transfer.on_page(P, NodeId(1), Some(key("m")), 1, 1, now);
    transfer.poll(now);
    transfer.on_failed(P, NodeId(1), now);
    assert_eq!(transfer.poll(now), pull(2, None));
    assert!(!transfer.on_page(P, NodeId(2), None, 1, 1, now));
    assert_eq!(transfer.poll(now), pull(3, None));
    transfer.on_failed(P, NodeId(3), now);
    assert_eq!(transfer.poll(now), None);
    assert_eq!(transfer.poll(now + ms(100)), pull(1, Some("m")));
    assert!(transfer.on_page(P, NodeId(1), None, 1, 1, now));
}

#[test]
fn a_partition_whose_sources_all_fail_does_not_hold_up_another() {
    let now = Instant::now();
    let other = PartitionId(6);
    let one = TransferConfig {
        partitions_max: at_most(1),
        ..config()
    };
    let mut transfer = Transfer::new(one, [gain(P, &[1], 1), gain(other, &[1], 1)]);
    assert_eq!(transfer.poll(now), pull(1, None));
    transfer.on_failed(P, NodeId(1), now);
    assert_eq!(transfer.poll(now).map(|pull| pull.partition), Some(other));
}

#[test]
fn a_transfer_of_nothing_is_complete() {
    let mut transfer = Transfer::new(config(), [gain(P, &[], 0)]);
    assert!(transfer.is_complete());
    assert_eq!(transfer.poll(Instant::now()), None);
    assert!(Transfer::new(config(), []).is_complete());
}

#[test]
fn an_unexpected_report_changes_nothing() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), [gain(P, &[1, 2], 1)]);
    assert!(!transfer.on_page(P, NodeId(1), None, 1, 1, now));
    transfer.poll(now);
    assert!(
        !transfer.on_page(P, NodeId(2), None, 1, 1, now),
        "node 1 was asked"
    );
    transfer.on_failed(PartitionId(9), NodeId(1), now);
    assert_eq!(
        transfer.progress(),
        Progress {
            partitions: 1,
            under_way: 1,
            ..Progress::default()
        }
    );
}

#[test]
fn the_rate_is_kept_by_the_true_size_of_the_pages() {
    let begin = Instant::now();
    let mut now = begin;
    let bytes_per_second = NonZeroU64::new(1_000).unwrap();
    let slow = TransferConfig {
        bytes_per_second,
        ..config()
    };
    let mut transfer = Transfer::new(slow, [gain(P, &[1], 1)]);
    // Pages that are smaller and larger than expected.
    for bytes in [50, 400, 100, 100] {
        assert_eq!(transfer.next_wakeup(now), Some(now));
        assert!(transfer.poll(now).is_some());
        transfer.on_page(P, NodeId(1), Some(key("m")), 1, bytes, now);
        now = transfer.next_wakeup(now).unwrap();
    }
    assert_eq!(now - begin, ms(650));
}

#[test]
fn the_rate_that_operators_see_is_that_of_the_last_window() {
    let begin = Instant::now();
    let mut transfer = Transfer::new(config(), [gain(P, &[1], 1)]);
    let mut rate_after = |bytes, millis| {
        let now = begin + ms(millis);
        assert!(transfer.poll(now).is_some());
        transfer.on_page(P, NodeId(1), Some(key("m")), 1, bytes, now);
        transfer.progress().bytes_per_second
    };
    rate_after(0, 0);
    assert_eq!(rate_after(500, 1_000), 500);
    assert_eq!(rate_after(1_500, 2_000), 1_000);
    assert_eq!(rate_after(9_000, 3_000), 1_000, "not yet a window");
    assert_eq!(rate_after(1_000, 4_000), 5_000);
}

#[test]
fn a_resumed_transfer_fetches_nothing_twice() {
    let now = Instant::now();
    let gains = || [gain(P, &[1, 2, 3], 2), gain(PartitionId(6), &[1], 1)];
    let mut first = Transfer::new(config(), gains());
    first.poll(now);
    first.on_page(P, NodeId(1), None, 1, 1, now);
    first.poll(now);
    first.on_page(P, NodeId(2), Some(key("m")), 1, 1, now);
    let positions = first.positions(P);
    assert_eq!(first.positions(PartitionId(6)), Positions::default());

    let mut second = Transfer::new(config(), gains());
    second.resume(P, &positions);
    second.resume(PartitionId(9), &positions);
    assert_eq!(second.positions(P), positions);
    assert_eq!(second.progress().complete, 0);
    assert_eq!(second.poll(now), pull(2, Some("m")));
    assert!(second.on_page(P, NodeId(2), None, 1, 1, now));

    // Complete partitions are not fetched again.
    let mut third = Transfer::new(config(), gains());
    third.resume(P, &second.positions(P));
    assert_eq!(third.progress().complete, 1);
    assert_eq!(
        third.poll(now).map(|pull| pull.partition),
        Some(PartitionId(6))
    );
    // A node that is no longer a source counts for nothing.
    let mut fourth = Transfer::new(config(), [gain(P, &[2, 3], 2)]);
    fourth.resume(P, &second.positions(P));
    assert_eq!(fourth.progress().complete, 0);
    assert_eq!(fourth.poll(now), pull(3, None));
}

#[test]
fn active_and_failing_streams_are_listed() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), [gain(P, &[1], 1), gain(PartitionId(6), &[1], 1)]);
    assert_eq!(transfer.streams(9), []);
    transfer.poll(now);
    transfer.on_page(P, NodeId(1), Some(key("m")), 3, 70, now);
    transfer.poll(now);
    let shown = Stream {
        partition: P,
        source: NodeId(1),
        under_way: true,
        items: 3,
        bytes: 70,
        failures: 0,
    };
    assert_eq!(transfer.streams(9), [shown]);
    transfer.on_failed(P, NodeId(1), now);
    let failed = Stream {
        under_way: false,
        failures: 1,
        ..shown
    };
    assert_eq!(transfer.streams(9), [failed]);
    assert_eq!(transfer.streams(0), []);
}

/// A page with this number of further partitions, the last of them up to `next`.
fn page(further: usize, next: Option<&str>) -> StoredPage {
    StoredPage {
        further,
        next: next.map(key),
        items: 1,
        bytes: 1,
    }
}

fn partitions(ids: impl IntoIterator<Item = u32>) -> Vec<PartitionId> {
    ids.into_iter().map(PartitionId).collect()
}

#[test]
fn small_partitions_share_a_page_and_large_ones_do_not() {
    let now = Instant::now();
    let source = NodeId(1);
    let gains = (0..50_000).map(|id| gain(PartitionId(id), &[1], 1));
    let mut transfer = Transfer::new(config(), gains);
    let mut pulls = 0;
    while let Some(PageFetch {
        partition, further, ..
    }) = transfer.poll(now)
    {
        transfer.on_pages(partition, source, page(further.len(), None), now);
        pulls += 1;
    }
    assert!(transfer.is_complete());
    assert!(pulls < 100, "{pulls} pulls");

    let gains = (0..8).map(|id| gain(PartitionId(id), &[1], 1));
    let mut transfer = Transfer::new(config(), gains);
    transfer.poll(now);
    transfer.on_pages(PartitionId(0), source, page(0, None), now);
    let two = transfer.poll(now).unwrap();
    assert_eq!((two.partition.0, two.further), (1, partitions([2])));
    let had = transfer.on_pages(PartitionId(1), source, page(1, Some("m")), now);
    assert_eq!(had, partitions([1, 2]));
    assert_eq!(transfer.progress().complete, 2);
    // Half of the next partition would fit: the page has only that one, and the others of the
    // request wait again.
    let three = transfer.poll(now).unwrap();
    assert_eq!((three.partition.0, three.after), (2, Some(key("m"))));
    assert_eq!(three.further, partitions([3]));
    let had = transfer.on_pages(PartitionId(2), source, page(0, Some("n")), now);
    assert_eq!(had, partitions([2]));
    let next = transfer.poll(now).unwrap();
    assert_eq!((next.partition.0, next.further), (2, Vec::new()));
}

#[test]
fn a_source_with_few_partitions_does_not_shrink_the_pages_of_others() {
    let now = Instant::now();
    let source = |id| if id == 7 { 2 } else { 1 };
    let gains = (0..100).map(|id| gain(PartitionId(id), &[source(id)], 1));
    let mut transfer = Transfer::new(config(), gains);

    let sizes = [(); 5].map(|()| {
        let pull = transfer.poll(now).unwrap();
        let further = pull.further.len();
        transfer.on_pages(pull.partition, pull.source, page(further, None), now);
        1 + further
    });
    assert_eq!(sizes, [1, 2, 4, 1, 8]);
}

#[test]
fn of_partitions_requested_together_only_the_first_backs_off() {
    let mut now = Instant::now();
    let source = NodeId(1);
    let bad = PartitionId(13);
    let gains = (0..40).map(|id| gain(PartitionId(id), &[1], 1));
    let mut transfer = Transfer::new(config(), gains);
    let mut pulls = 0;
    while transfer.progress().complete < 39 {
        let Some(pull) = transfer.poll(now) else {
            now = transfer.next_wakeup(now).unwrap();
            continue;
        };
        pulls += 1;
        assert!(pulls < 60, "{:?}", transfer.progress());
        if pull.partition == bad || pull.further.contains(&bad) {
            transfer.on_failed(pull.partition, source, now);
        } else {
            let landed = page(pull.further.len(), None);
            transfer.on_pages(pull.partition, source, landed, now);
        }
    }
    let failing = transfer.streams(9);
    assert_eq!(
        failing.iter().map(|of| of.partition).collect::<Vec<_>>(),
        [bad]
    );
}

/// What a source does with each fetch in turn: returns a page with this number of objects, or
/// fails.
type Script = Vec<Option<usize>>;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Whatever fails, whenever the node restarts, and in whatever order the answers come: at most
    /// K fetches are active, each source is read in order and from where it stopped, and a
    /// partition is complete exactly when enough sources were read to the end.
    #[test]
    fn every_partition_is_read_to_the_end_of_enough_sources(
        partitions in prop::collection::vec((prop::collection::vec(1_usize..5, 1..4), 0_usize..3), 0..8),
        script in prop::collection::vec(prop::option::weighted(0.6, 0_usize..9), 0..60),
        partitions_max in 1_usize..4,
        restarts in prop::collection::vec(0_u8..9, 0..60),
        order in any::<prop::sample::Index>(),
    ) {
        let sizes: BTreeMap<(PartitionId, NodeId), usize> = (0..).zip(&partitions)
            .flat_map(|(id, (sizes, _))| (1..).zip(sizes).map(move |(node, size)| ((PartitionId(id), NodeId(node)), *size)))
            .collect();
        let gains: Vec<GainedPartition> = (0..).zip(&partitions).map(|(id, (sizes, needed))| {
            let sources: Vec<u64> = (1..).take(sizes.len()).collect();
            gain(PartitionId(id), &sources, 1 + needed % sizes.len())
        }).collect();
        let needed: BTreeMap<PartitionId, usize> =
            gains.iter().map(|gain| (gain.partition(), gain.needed())).collect();

        let begin = || Transfer::new(
            TransferConfig { partitions_max: at_most(partitions_max), ..config() },
            gains.clone(),
        );
        let mut transfer = begin();
        // As a node saves them on its disk.
        let mut kept: BTreeMap<PartitionId, Positions> = BTreeMap::new();
        let mut now = Instant::now();
        let mut script: Script = script;
        let mut restarts: Vec<u8> = restarts;
        let mut read: BTreeMap<(PartitionId, NodeId), usize> = BTreeMap::new();
        let mut under_way: Vec<PageFetch> = Vec::new();
        for _ in 0..1_000 {
            let promised = transfer.next_wakeup(now);
            let pulled = transfer.poll(now);
            prop_assert_eq!(promised == Some(now), pulled.is_some());
            if let Some(pull) = pulled {
                let asked = |pull: &PageFetch| -> BTreeSet<PartitionId> {
                    pull.further.iter().chain([&pull.partition]).copied().collect()
                };
                prop_assert!(under_way.iter().all(|other| asked(other).is_disjoint(&asked(&pull))));
                let position = read.get(&(pull.partition, pull.source)).map(|at| numbered(*at));
                prop_assert_eq!(&pull.after, &position);
                prop_assert!(pull.further.iter().all(|id| !read.contains_key(&(*id, pull.source))));
                under_way.push(pull);
                prop_assert!(under_way.len() <= partitions_max);
                continue;
            }
            if under_way.is_empty() {
                match promised {
                    Some(at) => now = at,
                    None => break,
                }
                continue;
            }
            let PageFetch { partition, source, further, .. } = under_way.swap_remove(order.index(under_way.len()));
            if restarts.pop() == Some(0) {
                transfer = begin();
                kept.iter().for_each(|(partition, positions)| transfer.resume(*partition, positions));
                under_way.clear();
                continue;
            }
            // After the script, everything succeeds.
            let Some(pages) = script.pop().unwrap_or(Some(8)) else {
                transfer.on_failed(partition, source, now);
                continue;
            };
            // All but the last are complete.
            let came = pages.min(further.len());
            let had: Vec<PartitionId> = [partition].into_iter().chain(further).take(came + 1).collect();
            let mut next = None;
            for id in &had {
                let size = sizes[&(*id, source)];
                let at = read.entry((*id, source)).or_default();
                *at = if had.last() == Some(id) { (*at + 1 + pages % 3).min(size) } else { size };
                next = (*at < size).then(|| numbered(*at));
            }
            let landed = StoredPage { further: came, next, items: 1, bytes: 1 };
            prop_assert_eq!(&transfer.on_pages(partition, source, landed, now), &had);
            kept.extend(had.iter().map(|id| (*id, transfer.positions(*id))));
            let is_whole = |id: &PartitionId| {
                sizes.keys().filter(|of| of.0 == *id && read.get(of) == sizes.get(of)).count() == needed[id]
            };
            prop_assert_eq!(transfer.progress().complete, needed.keys().filter(|id| is_whole(id)).count());
        }
        prop_assert!(transfer.is_complete());
        prop_assert!(under_way.is_empty());
        for (partition, needed) in needed {
            let full = sizes.keys().filter(|id| id.0 == partition && read.get(id) == sizes.get(id)).count();
            prop_assert_eq!(full, needed);
        }
    }
}

/// A partition that replaces node 1, and has the near owner 2.
fn with_near_owner(partition: PartitionId) -> GainedPartition {
    GainedPartition::of_replaced(partition, NodeId(1)).beginning_with(&[NodeId(2)])
}

#[test]
fn a_near_owner_comes_first_but_does_not_count_even_after_a_restart() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), [with_near_owner(P)]);
    assert_eq!(transfer.poll(now), pull(2, None));
    assert!(!transfer.on_page(P, NodeId(2), None, 1, 10, now));

    let mut resumed = Transfer::new(config(), [with_near_owner(P)]);
    resumed.resume(P, &transfer.positions(P));
    assert_eq!(resumed.poll(now), pull(1, None));
    assert!(resumed.on_page(P, NodeId(1), None, 0, 0, now));
}

#[test]
fn a_near_owner_that_fails_is_not_tried_for_each_partition() {
    let now = Instant::now();
    let mut transfer = Transfer::new(config(), (0..100).map(PartitionId).map(with_near_owner));
    let late = transfer.poll(now).unwrap();
    while let Some(fetch) = transfer.poll(now) {
        if fetch.source == NodeId(2) {
            transfer.on_failed(fetch.partition, fetch.source, now);
        } else {
            transfer.on_page(fetch.partition, fetch.source, None, 0, 0, now);
        }
    }
    assert_eq!(transfer.progress().failures, 4);

    assert!(!transfer.on_page(late.partition, late.source, None, 0, 0, now));
    assert_eq!(transfer.poll(now).unwrap().source, NodeId(1));
    transfer.on_page(late.partition, NodeId(1), None, 0, 0, now);
    assert!(transfer.is_complete());
}

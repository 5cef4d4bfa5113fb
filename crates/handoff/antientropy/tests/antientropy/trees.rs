//! Compares the Merkle trees with a plain map.

use std::collections::BTreeMap;

use dynamokv_antientropy::{HashTrees, Prefix, SAVED_PARTS, SubtreeHash};
use dynamokv_ring::{Token, TokenRange};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::tier::by_tier;

/// Some tokens are close together and others far apart, which gives buckets of all sizes.
fn token() -> impl Strategy<Value = Token> {
    prop_oneof![
        any::<u64>(),
        (0..4_u64, 0..2_000_u64).prop_map(|(bucket, n)| bucket << 52 | n << 41),
    ]
    .prop_map(Token)
}

fn prefix() -> impl Strategy<Value = Prefix> {
    (token(), 0..=Prefix::LENGTH_MAX).prop_map(|(token, length)| Prefix::of(token, length))
}

/// A change of a store and of its Merkle trees, or a rebuild.
#[derive(Debug, Clone)]
enum Op {
    Set(Token, u128),
    Delete(Token),
    Clear(TokenRange),
    /// Begins to rebuild what is next, and ends it after so many further operations.
    Rebuild {
        run: usize,
        expected: u64,
        after: usize,
    },
    Scrub {
        bucket: usize,
        after: usize,
    },
    /// Changes the disk without telling the trees.
    Corrupt(Token, u128),
}

fn op() -> impl Strategy<Value = Op> {
    let range = (token(), token()).prop_map(|(a, b)| TokenRange {
        first: a.min(b),
        last: a.max(b),
    });
    prop_oneof![
        20 => (token(), any::<u128>()).prop_map(|(token, hash)| Op::Set(token, hash)),
        5 => token().prop_map(Op::Delete),
        1 => range.prop_map(Op::Clear),
        3 => (1..5_000_usize, 0..3_000_u64, 0..6_usize)
            .prop_map(|(run, expected, after)| Op::Rebuild { run, expected, after }),
        2 => (0..5_usize, 0..6_usize).prop_map(|(bucket, after)| Op::Scrub { bucket, after }),
        1 => (token(), any::<u128>()).prop_map(|(token, hash)| Op::Corrupt(token, hash)),
    ]
}

type Disk = BTreeMap<Token, u128>;

fn naive(disk: &Disk, prefix: Prefix) -> u128 {
    let range = prefix.range();
    disk.range(range.first..=range.last)
        .fold(0, |sum, (_, hash)| sum ^ hash)
}

fn apply(trees: &HashTrees, disk: &mut Disk, op: &Op) {
    match op {
        Op::Set(token, hash) => {
            let old = disk.insert(*token, *hash);
            trees.change(*token, old, Some(*hash));
        }
        Op::Delete(token) => {
            let old = disk.remove(token);
            trees.change(*token, old, None);
        }
        Op::Clear(range) => {
            disk.retain(|token, _| !range.contains(*token));
            trees.clear(*range);
        }
        Op::Corrupt(token, hash) => {
            disk.insert(*token, *hash);
        }
        Op::Rebuild { .. } | Op::Scrub { .. } => {}
    }
}

/// Runs all operations. Those that happen during a rebuild run between its snapshot and its end.
fn run(trees: &HashTrees, disk: &mut Disk, ops: &[Op]) {
    let mut ops = ops.iter();
    while let Some(op) = ops.next() {
        let (buckets, expected, after) = match op {
            Op::Rebuild {
                run,
                expected,
                after,
            } => match trees.next_to_rebuild(*run) {
                Some(due) => (due, *expected, *after),
                None => continue,
            },
            Op::Scrub { bucket, after } => (*bucket..bucket + 1, 0, *after),
            other => {
                apply(trees, disk, other);
                continue;
            }
        };
        let range = trees.range_of(&buckets);
        let mut rebuild = trees.begin_rebuild(buckets, expected);
        let snapshot = disk.clone();
        for meanwhile in ops.by_ref().take(after) {
            apply(trees, disk, meanwhile);
        }
        for (token, hash) in snapshot.range(range.first..=range.last) {
            rebuild.add(*token, *hash);
        }
        rebuild.finish();
    }
}

/// Rebuilds everything that needs it, with no changes meanwhile.
fn rebuild_all(trees: &HashTrees, disk: &Disk) {
    for _ in 0..20_000 {
        let Some(due) = trees.next_to_rebuild(4_096) else {
            return;
        };
        rebuild(trees, disk, due);
    }
    panic!("there is always a bucket to rebuild");
}

fn rebuild(trees: &HashTrees, disk: &Disk, buckets: std::ops::Range<usize>) {
    let range = trees.range_of(&buckets);
    let mut rebuild = trees.begin_rebuild(buckets, 0);
    for (token, hash) in disk.range(range.first..=range.last) {
        rebuild.add(*token, *hash);
    }
    rebuild.finish();
}

fn agrees(trees: &HashTrees, disk: &Disk, prefix: Prefix) -> Result<(), TestCaseError> {
    match trees.hash_of(prefix) {
        SubtreeHash::Sum(sum) => prop_assert_eq!(sum, naive(disk, prefix), "{}", prefix),
        SubtreeHash::TooFine => prop_assert!(prefix.length() > trees.finest(prefix.first())),
        SubtreeHash::NotReady => prop_assert!(false, "{} is not ready", prefix),
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(8, 100)))]

    /// Whatever is written between the snapshot of a rebuild and its end, and however often a
    /// bucket is rebuilt: at the end every hash is that of the disk. A hash that is ready is right
    /// at any time, unless the disk was changed without telling the trees.
    #[test]
    fn hashes_are_right_whatever_is_written_during_a_rebuild(
        ready in any::<bool>(),
        before in vec((token(), any::<u128>()), 0..300),
        ops in vec(op(), 0..300),
        floor in prop_oneof![Just(0_u8), 0..=20_u8],
        looked_at in vec(prefix(), 20),
    ) {
        let mut disk = Disk::new();
        if !ready {
            disk.extend(before);
        }
        let trees = HashTrees::new(ready);
        trees.ensure_depth(floor);
        run(&trees, &mut disk, &ops);
        if !ops.iter().any(|op| matches!(op, Op::Corrupt(..))) {
            for prefix in &looked_at {
                if let SubtreeHash::Sum(sum) = trees.hash_of(*prefix) {
                    prop_assert_eq!(sum, naive(&disk, *prefix), "{}", prefix);
                }
            }
        }
        // A full scrub corrects what has changed on disk only.
        for first in (0..trees.buckets()).step_by(512) {
            rebuild(&trees, &disk, first..first + 512);
        }
        rebuild_all(&trees, &disk);
        prop_assert!(trees.is_ready());
        prop_assert_eq!(trees.ready_share(), (trees.buckets(), trees.buckets()));
        for prefix in looked_at {
            agrees(&trees, &disk, prefix)?;
        }
        prop_assert_eq!(trees.keys(Prefix::ROOT), disk.len() as u64);
        prop_assert!(trees.finest(Token(0)) >= floor.max(12));

        // Saved trees are loaded as they were; a part that is cut off is refused.
        let loaded = HashTrees::new(false);
        for part in 0..SAVED_PARTS {
            let saved = trees.save(part).unwrap();
            prop_assert!(loaded.load(part, &saved[..saved.len() - 1]).is_err());
            loaded.load(part, &saved).unwrap();
        }
        for prefix in disk.keys().map(|token| Prefix::of(*token, 24)) {
            prop_assert_eq!(loaded.hash_of(prefix), trees.hash_of(prefix));
            prop_assert_eq!(loaded.keys(prefix), trees.keys(prefix));
        }
        prop_assert_eq!(loaded.hash_of(Prefix::ROOT), trees.hash_of(Prefix::ROOT));
    }

    #[test]
    fn prefixes_split_a_range_without_gaps(prefix in prefix(), further in 0..8_u8) {
        let length = (prefix.length() + further).min(Prefix::LENGTH_MAX);
        let parts: Vec<TokenRange> = prefix.split(length).map(Prefix::range).collect();
        prop_assert_eq!(parts.first().unwrap().first, prefix.range().first);
        prop_assert_eq!(parts.last().unwrap().last, prefix.range().last);
        for pair in parts.windows(2) {
            prop_assert_eq!(pair[0].last.0 + 1, pair[1].first.0);
        }
        prop_assert_eq!(Prefix::covering(prefix.range()), Some(prefix));
        prop_assert_eq!(Prefix::new(prefix.first(), prefix.length()), Ok(prefix));
        if length < 24 {
            prop_assert!(Prefix::new(Token(prefix.first().0 | 1), length).is_err());
        }
    }
}

/// A change to the number of keys, to the floor, or to the disk.
#[derive(Debug, Clone)]
enum Resize {
    Fill(u64, u64),
    Empty(u64),
    Floor(u8),
    Rebuild(u64),
}

fn resize() -> impl Strategy<Value = Resize> {
    prop_oneof![
        4 => (0..3_u64, 0..400_u64).prop_map(|(bucket, keys)| Resize::Fill(bucket, keys)),
        2 => (0..3_u64).prop_map(Resize::Empty),
        1 => (0..=20_u8).prop_map(Resize::Floor),
        2 => (0..3_u64).prop_map(Resize::Rebuild),
    ]
}

/// The oracle of `next_to_rebuild`: looks at every bucket for one with far too many or too few
/// leaves, at 8 keys a leaf.
fn has_unfit_bucket(trees: &HashTrees, floor: u8) -> bool {
    let floor = floor.saturating_sub(12);
    Prefix::ROOT.split(12).any(|bucket| {
        let bits = trees.finest(bucket.first()) - 12;
        let leaves = trees.keys(bucket).div_ceil(8).max(1).next_power_of_two();
        let wanted = (leaves.ilog2() as u8).clamp(floor, 12);
        bits < floor || wanted > bits + 1 || wanted + 3 < bits
    })
}

fn take_step(trees: &HashTrees, disk: &mut Disk, step: Resize) {
    match step {
        Resize::Fill(bucket, keys) => {
            for n in 0..keys {
                apply(trees, disk, &Op::Set(Token(bucket << 52 | n << 41), 1));
            }
        }
        Resize::Empty(bucket) => {
            for n in 0..400 {
                apply(trees, disk, &Op::Delete(Token(bucket << 52 | n << 41)));
            }
        }
        Resize::Floor(bits) => trees.ensure_depth(bits),
        Resize::Rebuild(bucket) => {
            // Keys that the trees were not told of.
            disk.extend((0..300).map(|n| (Token(bucket << 52 | n << 41), 2)));
            let bucket = bucket as usize;
            rebuild(trees, disk, bucket..bucket + 1);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(6, 60)))]

    #[test]
    fn every_unfit_bucket_is_found(steps in vec(resize(), 1..30)) {
        let trees = HashTrees::new(true);
        let mut disk = Disk::new();
        let mut floor = 0;
        let all = (0..trees.buckets()).collect();
        for step in steps {
            if let Resize::Floor(bits) = step {
                floor = floor.max(bits);
            }
            take_step(&trees, &mut disk, step);
            // Twice: a search that finds one must not hide the others.
            for _ in 0..2 {
                let next = trees.next_to_rebuild(1);
                prop_assert_eq!(next.is_some(), has_unfit_bucket(&trees, floor));
                if let Some(next) = next {
                    // A bucket that cannot be rebuilt for now is not forgotten.
                    prop_assert_eq!(trees.next_to_rebuild_except(1, &all), None);
                    prop_assert!(trees.next_to_rebuild(1).is_some());
                    rebuild(&trees, &disk, next);
                }
            }
        }
        rebuild_all(&trees, &disk);
        prop_assert!(!has_unfit_bucket(&trees, floor));
    }
}

#[test]
fn no_unfit_bucket_is_missed_while_threads_add_keys() {
    use std::sync::atomic::{AtomicU64, Ordering};
    const THREADS: u64 = 3;
    for round in 0..by_tier(30, 300_u64) {
        let trees = HashTrees::new(true);
        let running = AtomicU64::new(THREADS);
        std::thread::scope(|scope| {
            for thread in 0..THREADS {
                let trees = &trees;
                let running = &running;
                scope.spawn(move || {
                    // A single leaf is too few for 17 keys: one round in three stays below.
                    for n in 0..5 + round % 3 {
                        let token = Token(round << 52 | thread << 20 | n);
                        trees.change(token, None, Some(1));
                    }
                    running.fetch_sub(1, Ordering::Release);
                });
            }
            // Each search that finds nothing clears the mark.
            while running.load(Ordering::Acquire) > 0 {
                let _ = trees.next_to_rebuild(1);
            }
        });
        let found = trees.next_to_rebuild(1).is_some();
        assert_eq!(found, has_unfit_bucket(&trees, 0), "round {round}");
        assert_eq!(found, round % 3 > 0, "round {round}");
    }
}

#[test]
fn concurrent_changes_add_up_during_rebuilds() {
    use std::sync::Mutex;
    const KEYS: u64 = 20_000;
    let trees = HashTrees::new(false);
    // One lock for the changes and for the moment of a snapshot, as in a store.
    let disk = Mutex::new(Disk::new());
    std::thread::scope(|scope| {
        for thread in 0..4_u64 {
            let trees = &trees;
            let disk = &disk;
            scope.spawn(move || {
                for n in 0..KEYS {
                    let token = Token((n % 5_000).wrapping_mul(0x9e37_79b9_7f4a_7c15));
                    let hash = u128::from(n) << 64 | u128::from(thread);
                    let mut disk = disk.lock().unwrap();
                    let old = disk.insert(token, hash);
                    trees.change(token, old, Some(hash));
                }
            });
        }
        scope.spawn(|| {
            for round in 0..200_usize {
                let at = round * 20;
                let range = trees.range_of(&(at..at + 20));
                let (mut rebuild, snapshot) = {
                    let disk = disk.lock().unwrap();
                    (trees.begin_rebuild(at..at + 20, 4), disk.clone())
                };
                for (token, hash) in snapshot.range(range.first..=range.last) {
                    rebuild.add(*token, *hash);
                }
                rebuild.finish();
            }
        });
    });
    let disk = disk.into_inner().unwrap();
    rebuild_all(&trees, &disk);
    for prefix in Prefix::ROOT.split(14) {
        if let SubtreeHash::Sum(sum) = trees.hash_of(prefix) {
            assert_eq!(sum, naive(&disk, prefix));
        }
    }
    assert_eq!(
        trees.hash_of(Prefix::ROOT),
        SubtreeHash::Sum(naive(&disk, Prefix::ROOT))
    );
}

#[test]
fn number_of_leaves_follows_the_number_of_keys() {
    let trees = HashTrees::new(true);
    let mut disk = Disk::new();
    for n in 0..400_000_u64 {
        let token = Token(n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        disk.insert(token, u128::from(n));
        trees.change(token, None, Some(u128::from(n)));
    }
    rebuild_all(&trees, &disk);
    let (leaves, bytes) = trees.leaves();
    assert!(
        (400_000 / 32..=400_000 / 4).contains(&leaves),
        "{leaves} leaves"
    );
    assert!(bytes < 400_000 * 4 + (512 << 10), "{bytes} bytes");
}

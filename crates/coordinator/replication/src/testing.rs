//! Conformance suites: call one in a test of each implementation of a trait.
//!
//! Each panics with the rule that was broken. `keys` are at least three different keys that the
//! store does not know, and `values` at least three, of which no two are the same. Races show
//! best with values that do not contain each other, and with many keys.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use tokio::time::Instant;

use crate::{
    Config, Coordinator, Fence, Found, Hinted, Hints, Listing, Membership, Merge, NodeId, Read,
    Refusal, Replica, ReplicaError, SetupError, Store, Transport, Write, outbox,
};

/// Starts a node for a test, on any store. It is never refilled, so after the loss of its store it
/// would report keys as missing: a program uses [`Coordinator::open`].
///
/// # Errors
/// [`SetupError::Hints`] or [`SetupError::ForeignMessages`].
pub fn start<S: Store, M: Membership, T: Transport<S::Key, S::Value>>(
    config: Config,
    membership: M,
    transport: T,
    store: S,
    hints: impl outbox::Store<(S::Key, S::Value)> + 'static,
) -> Result<Coordinator<Hinted<S>, M, T>, SetupError> {
    Coordinator::start(config, membership, transport, store, hints)
}

const TIMEOUT: Duration = Duration::from_secs(30);
/// The time within which a hint must be found although its future was dropped.
const HOLD_WAIT: Duration = Duration::from_secs(60);
const ANY_FENCE: Fence = Fence {
    cluster: 1,
    number: 1,
    fingerprint: 1,
    seen: 1,
};

/// Checks the laws of [`Merge`] on all pairs and triples of `values`.
pub fn check_merge<V: Merge + Debug>(values: &[V]) {
    for a in values {
        assert_eq!(&merged([a, a]), a, "merge must be idempotent");
        for b in values {
            let both = merged([a, b]);
            assert_eq!(both, merged([b, a]), "merge must be commutative");
            assert_eq!(
                a.is_same(&b.clone()),
                a == b,
                "is_same must agree with == for {a:?} and {b:?}"
            );
            let repaired = merged([a, &both.missing_in(a)]);
            assert_eq!(
                repaired, both,
                "missing_in must bring the older value up to date"
            );
            for c in values {
                let other = merged([a, &merged([b, c])]);
                assert_eq!(merged([&both, c]), other, "merge must be associative");
            }
        }
    }
}

/// Checks a [`Store`]. It cannot see whether values are durable.
pub async fn check_store<S: Store<Value: Debug>>(store: &S, keys: &[S::Key], values: &[S::Value]) {
    let [one, two, _] = first_three(keys);
    let [a, b, c] = first_three(values);
    let merge = async |changes: &[(&S::Key, &S::Value)]| {
        let owned = changes
            .iter()
            .map(|&(key, value)| (key.clone(), value.clone()));
        succeeds(store.merge(owned.collect()).await, "merge");
    };
    let get = |keys: &[&S::Key]| -> Vec<_> { found(store, keys).map(|(value, _)| value).collect() };

    merge(&[]).await;
    assert_eq!(
        get(&[one, two]),
        [None, None],
        "a key that was never written has no value"
    );

    merge(&[(one, a)]).await;
    let only_a = Some(a.clone());
    let expected = [None, only_a.clone(), only_a];
    assert_eq!(
        get(&[two, one, one]),
        expected,
        "get must answer each key, in order"
    );

    merge(&[(one, b), (two, b), (two, c), (two, a)]).await;
    merge(&[(one, a)]).await;
    let expected = [Some(merged([a, b])), Some(merged([a, b, c]))];
    assert_eq!(
        get(&[one, two]),
        expected,
        "values must be merged, also within a batch"
    );
    let is_held = found(store, &[one, two]).any(|(_, held)| held);
    assert!(!is_held, "a merged value must not be held for another node");

    for (nth, key) in keys.iter().skip(2).enumerate() {
        // Each value comes first for some key, since only the loss of some shows.
        let turned = values.iter().rev().cycle().skip(nth).take(values.len());
        let overlapping = turned.map(|value| store.merge(vec![(key.clone(), value.clone())]));
        for result in join_all(overlapping).await {
            succeeds(result, "merge");
        }
        let expected = [Some(merged(values))];
        assert_eq!(
            get(&[key]),
            expected,
            "merges that overlap must not undo each other"
        );
    }
    check_hash(store, one, c).await;
}

/// A store need not keep hashes. If it does, an outdated one must not pass for the present value.
async fn check_hash<S: Store<Value: Debug>>(store: &S, key: &S::Key, more: &S::Value) {
    let mut read = Read::new(ANY_FENCE, key);
    let Some(Ok(Found::Copy { value, hash, .. })) = store.get(&[read]).next() else {
        panic!("a read without a hash must get a copy");
    };

    succeeds(
        store.merge(vec![(key.clone(), more.clone())]).await,
        "merge",
    );
    read.known = hash;
    let is_same = matches!(store.get(&[read]).next(), Some(Ok(Found::Same { .. })));
    let is_unchanged = value.is_some_and(|value| merged([&value, more]) == value);
    assert!(
        !is_same || is_unchanged,
        "the hash must change with the value"
    );
}

/// Checks the [`Listing`] of an empty store. Give it more keys than one page has.
pub async fn check_listing<S: Listing>(store: &S, keys: &[S::Key], values: &[S::Value]) {
    let load = async || succeeds(store.load_ring().await, "load_ring");
    assert_eq!(load().await, None, "a new store has no record");
    for record in [vec![0, 255, 10, 0], vec![1]] {
        succeeds(store.save_ring(record.clone()).await, "save_ring");
        assert_eq!(load().await, Some(record), "the last record must be loaded");
    }

    // Each key is merged twice, since a store may list its changes instead of its values.
    let mut unlisted = BTreeMap::new();
    for round in 0..2 {
        let values = values.iter().cycle().skip(round).cloned();
        let entries: Vec<_> = keys.iter().cloned().zip(values).collect();
        for (key, value) in &entries {
            unlisted
                .entry(key.clone())
                .or_insert_with(|| value.clone())
                .merge(value);
        }
        succeeds(store.merge(entries).await, "merge");
    }

    let mut page = succeeds(store.list(None).await, "list");
    while let Some(last) = page.last().map(|(key, _)| key.clone()) {
        for (key, value) in page {
            let is_expected = unlisted.remove(&key) == Some(value);
            assert!(is_expected, "a key must be listed once, with its value");
        }
        page = succeeds(store.list(Some(last)).await, "list");
    }
    assert!(unlisted.is_empty(), "all keys must be listed");
}

/// Checks a store with [`Hints`], whose node does not deliver them meanwhile.
pub async fn check_hints<S: Hints<Value: Debug>>(store: &S, keys: &[S::Key], values: &[S::Value]) {
    let [one, two, three] = first_three(keys);
    let [a, b, c] = first_three(values);
    succeeds(
        store
            .merge(vec![(one.clone(), a.clone()), (two.clone(), a.clone())])
            .await,
        "merge",
    );

    for (target, key, value) in [(1, two, b), (1, three, a), (1, three, b), (2, three, c)] {
        succeeds(
            store.hold(NodeId(target), key.clone(), value.clone()).await,
            "hold",
        );
    }

    let expected = [
        (Some(a.clone()), false),
        (Some(merged([a, b])), true),
        (Some(merged([a, b, c])), true),
    ];
    let answers: Vec<_> = found(store, &[one, two, three]).collect();
    assert_eq!(
        answers, expected,
        "get must find the hints of a key, as held"
    );

    drop(store.hold(NodeId(1), one.clone(), b.clone()));
    let deadline = Instant::now() + HOLD_WAIT;
    while found(store, &[one]).all(|(_, held)| !held) {
        assert!(
            Instant::now() < deadline,
            "hold must begin at the call, not at the first poll"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Checks a [`Transport`] that reaches `replica`, which owns the keys, and does not reach `absent`.
pub async fn check_transport<S: Hints<Value: Debug>, M: Membership>(
    transport: &impl Transport<S::Key, S::Value>,
    replica: &Replica<S, M>,
    absent: NodeId,
    keys: &[S::Key],
    values: &[S::Value],
) {
    check_calls(transport, replica, absent, keys, values).await;

    // Requests for another node reach this one, as they do through a wrong address.
    let view = replica.view();
    let mut write = Write::new(view.fence, keys[0].clone(), values[0].clone());
    let mut read = Read::new(view.fence, keys[0].clone());
    write.to = Some(absent);
    read.to = Some(absent);

    let writes = transport.write_all(view.me, [(write.clone(), TIMEOUT)].into_iter());
    let reads = transport.read_all(view.me, [(read.clone(), TIMEOUT)].into_iter());
    let refused = [
        matches!(in_order(writes).await[..], [(_, Err(_))]),
        matches!(in_order(reads).await[..], [(_, Err(_))]),
        transport.write(view.me, write, TIMEOUT).await.is_err(),
        transport.read(view.me, read, TIMEOUT).await.is_err(),
    ];
    assert_eq!(refused, [true; 4], "`to` must arrive");
}

/// As [`check_transport`], for a transport that checks the identity of its peers itself, and so
/// need not carry `to`.
pub async fn check_calls<S: Hints<Value: Debug>, M: Membership>(
    transport: &impl Transport<S::Key, S::Value>,
    replica: &Replica<S, M>,
    absent: NodeId,
    keys: &[S::Key],
    values: &[S::Value],
) {
    let [one, two, three] = first_three(keys);
    let [a, b, _] = first_three(values);
    let to = replica.view().me;
    let fence = replica.view().fence;
    let write = |key: &S::Key, value: &S::Value| Write::new(fence, key.clone(), value.clone());
    let read = async |to, read| transport.read(to, read, TIMEOUT).await.map(copy);

    let writes = values
        .iter()
        .map(|value| transport.write(to, write(one, value), TIMEOUT));
    for result in join_all(writes).await {
        succeeds(result, "write");
    }
    let all = (Some(merged(values)), false);
    let stored: Vec<_> = found(replica.store(), &[one]).collect();
    assert_eq!(
        stored,
        std::slice::from_ref(&all),
        "a write must be stored when it is answered"
    );
    let answer = read(to, Read::new(fence, one.clone())).await;
    assert_eq!(answer, Ok(all), "a read must return the replica's answer");
    let answer = read(to, Read::new(fence, two.clone())).await;
    assert_eq!(
        answer,
        Ok((None, false)),
        "an unknown key must stay unknown"
    );

    // A running node may deliver the hint at any time. One that is still held after a read was held
    // during it.
    let hints_before = replica.hints_received.load(Relaxed);
    let held_or_delivered = |(value, held): (_, bool)| {
        let has_arrived = replica.hints_received.load(Relaxed) > hints_before;
        let is_gone = found(replica.store(), &[three]).all(|(_, held)| !held);
        (value, held || has_arrived && is_gone)
    };
    let mut hint = write(three, b);
    hint.hint_for = Some(absent);
    succeeds(transport.write(to, hint.clone(), TIMEOUT).await, "write");
    let answer = read(to, Read::new(fence, three.clone())).await;
    assert_eq!(
        answer.map(held_or_delivered),
        Ok((Some(b.clone()), true)),
        "`hint_for` and `held` must arrive"
    );

    let mut foreign = write(two, a);
    foreign.fence.cluster ^= 1;
    let answers = [
        read(to, Read::new(foreign.fence, two.clone())).await.err(),
        transport.write(to, foreign.clone(), TIMEOUT).await.err(),
    ];
    let refused = Some(ReplicaError::from(Refusal::OtherCluster));
    assert_eq!(
        answers,
        [refused.clone(), refused.clone()],
        "a refusal must arrive as it is"
    );

    let mut stale = write(two, a);
    stale.fence.fingerprint ^= 1;
    let refusal = fence.admit(&stale.fence, replica.view().required).err();
    let answers = [
        read(to, Read::new(stale.fence, two.clone())).await.err(),
        transport.write(to, stale, TIMEOUT).await.err(),
    ];
    assert_eq!(
        answers,
        [refusal; 2].map(|refusal| refusal.map(ReplicaError::from)),
        "a stale ring must be refused, with the change that it lacks"
    );

    let list = [write(one, a), foreign, write(two, a)].map(|write| (write, TIMEOUT));
    assert_eq!(
        in_order(transport.write_all(to, list.into_iter())).await,
        [(0, None), (1, refused), (2, None)].map(|(at, error)| (at, error.map_or(Ok(()), Err))),
        "each write of a list must have its own result"
    );
    let list = [two, three].map(|key| (Read::new(fence, key.clone()), TIMEOUT));
    let answers = transport.read_all(to, list.into_iter());
    let answers = answers.map(|(at, answer)| match at {
        0 => (at, answer.map(copy)),
        _ => (at, answer.map(copy).map(held_or_delivered)),
    });
    assert_eq!(
        in_order(answers).await,
        [
            (0, Ok((Some(a.clone()), false))),
            (1, Ok((Some(b.clone()), true)))
        ],
        "each read of a list must have its own answer"
    );

    let hints_before = replica.hints_received.load(Relaxed);
    let results = in_order(transport.write_all(to, [(hint, TIMEOUT)].into_iter())).await;
    let has_arrived = replica.hints_received.load(Relaxed) > hints_before;
    assert!(has_arrived, "`hint_for` must arrive in a list: {results:?}");

    let answers = [
        read(absent, Read::new(fence, two.clone())).await.err(),
        transport.write(absent, write(two, a), TIMEOUT).await.err(),
    ];
    for answer in answers {
        assert!(
            matches!(
                answer,
                Some(ReplicaError::Unreachable(_) | ReplicaError::Lost(_))
            ),
            "a node that is not reached must be `Unreachable` or `Lost`, not {answer:?}"
        );
    }
}

async fn in_order<R>(results: impl Stream<Item = (usize, R)>) -> Vec<(usize, R)> {
    let mut results: Vec<_> = results.collect().await;
    results.sort_by_key(|(index, _)| *index);
    results
}

/// Checks the [`Membership`] of a member, while the members do not change.
pub fn check_membership(membership: &impl Membership) {
    let view = membership.view();
    assert!(view.has_member(view.me), "the node must be in a ring");
    assert!(
        view.live.contains(&view.me),
        "the node itself must count as live"
    );
    let admitted = view.fence.admit(&view.fence, view.required);
    assert_eq!(admitted, Ok(()), "the node must admit its own requests");

    for copies in view.copies_kept() {
        let quorums = [
            membership.read_quorum(copies),
            membership.write_quorum(copies),
        ];
        let fit = quorums
            .iter()
            .flatten()
            .all(|quorum| quorum.get() <= copies);
        assert!(
            fit,
            "R and W are {quorums:?}, but must be at most N = {copies}"
        );
    }

    let ring = |view: &crate::View| (view.me, view.fence, view.phase, view.current.fingerprint());
    let members = view.current.members().iter();
    for member in members.filter(|member| member.id != view.me) {
        for reached in [false, true] {
            membership.report(member.id, reached);
            let later = membership.view();
            assert_eq!(
                ring(&later),
                ring(&view),
                "reports must not change the ring"
            );
        }
    }
}

fn merged<'a, V: Merge>(values: impl IntoIterator<Item = &'a V>) -> V {
    let all = values.into_iter().cloned().reduce(|mut all, value| {
        all.merge(&value);
        all
    });
    all.unwrap_or_else(|| panic!("the suite needs values"))
}

fn first_three<T>(samples: &[T]) -> [&T; 3] {
    match samples {
        [one, two, three, ..] => [one, two, three],
        _ => panic!(
            "the suite needs three keys and three values, not {}",
            samples.len()
        ),
    }
}

/// The value of each key, and whether it is held.
fn found<S: Store>(
    store: &S,
    keys: &[&S::Key],
) -> impl Iterator<Item = (Option<S::Value>, bool)> + use<S> {
    let reads: Vec<_> = keys.iter().map(|key| Read::new(ANY_FENCE, *key)).collect();
    let found = store.get(&reads).map(|found| copy(succeeds(found, "get")));
    found.collect::<Vec<_>>().into_iter()
}

fn copy<V>(found: Found<V>) -> (Option<V>, bool) {
    match found {
        Found::Copy { value, held, .. } => (value, held),
        Found::Same { .. } => panic!("a read without a hash must get a copy"),
    }
}

#[track_caller]
fn succeeds<T>(result: Result<T, impl Debug>, call: &str) -> T {
    result.unwrap_or_else(|error| panic!("{call} failed: {error:?}"))
}

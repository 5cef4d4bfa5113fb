//! The client without a socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv::client::{Client, ClientConfig, Context, Error, Lock, Operation, Outcome, Reason};
use dynamokv::rpc::security::Access;
use dynamokv_testkit::{TIMEOUT, TestNode, cluster, config, network, set_keyspace};
use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, TryStreamExt};
use tokio::time::{Instant, sleep, timeout};

const TTL: Duration = Duration::from_secs(6);

fn local(node: &TestNode) -> Client {
    node.running().client()
}

fn reason(error: &Error) -> Reason {
    error.details().unwrap().reason
}

pub(super) fn assert_stopped(error: &Error) {
    assert!(matches!(error, Error::Precondition(_)), "{error:?}");
    assert_eq!(reason(error), Reason::NotMember);
    let message = error.to_string();
    assert!(
        message.starts_with("local: the node has stopped"),
        "{message}"
    );
}

/// Returns a client of a linearizable keyspace that can take locks.
async fn locks(nodes: &[TestNode]) -> Client {
    let created = nodes.iter().map(|node| {
        let node = node.running();
        node.create_linearizable_keyspace("locks", TIMEOUT)
    });
    try_join_all(created).await.unwrap();
    local(&nodes[0]).in_keyspace("locks")
}

#[tokio::test(start_paused = true)]
async fn a_local_and_a_remote_client_have_one_type() {
    let nodes = cluster(3).await;
    let remote = network::connect([nodes[1].address()]).await.unwrap();
    let clients: [Client; 2] = [local(&nodes[0]), remote];

    for (client, sum) in clients.iter().zip([1, 2]) {
        let add = |sum: Option<u32>| Some(sum.unwrap_or(0) + 1);
        let added = client.json(u32::max).modify("sum", add).await;
        assert_eq!(added, Ok(Some(sum)));
    }

    let id = nodes[0].running().id();
    assert_eq!(clients.map(|it| it.admin(id).is_some()), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_for_locks_is_refused_with_the_cause() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, "carts", "strict").await;
    let used = local(&nodes[0]);
    used.put("key", "value").await.unwrap();

    let node = nodes[1].running();
    for (name, cause) in [
        ("carts", "keeps its kind"),
        ("default", "keys"),
        ("A B", "a-z"),
    ] {
        let created = node.create_linearizable_keyspace(name, TTL).await;
        let message = created.unwrap_err().to_string();
        assert!(
            message.contains(name) && message.contains(cause),
            "{message}"
        );
    }
    assert!(!used.get("key").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn it_does_what_the_client_of_a_socket_does() {
    // The node is no replica of some keys.
    let nodes = cluster(4).await;
    let locks = locks(&nodes).await;
    let client = local(&nodes[0]);
    let remote = network::connect([nodes[1].address()]).await.unwrap();
    client.ping().await.unwrap();

    // So many calls at once share a stream.
    let puts = (0..20).map(|number| client.put(format!("key{number}"), "value"));
    try_join_all(puts).await.unwrap();
    assert_eq!(remote.get("key7").await.unwrap().values[0].bytes, "value");
    client.delete("key7").await.unwrap().unwrap();
    let keys: Vec<_> = client.keys().try_collect().await.unwrap();
    assert_eq!(keys.len(), 19);

    let put = Operation::put("batched", "value", Context::new());
    let done = client.batch([put, Operation::get("key1")]).await;
    assert!(done.iter().all(Result::is_ok), "{done:?}");

    let visits = client.counter("visits");
    visits.add(2).await.unwrap();
    remote.counter("visits").add(3).await.unwrap();
    assert_eq!(visits.get().await.unwrap(), 5);

    let mut theme = client.watch("theme");
    assert!(theme.next().await.unwrap().unwrap().is_empty());
    let (state, _) = tokio::join!(theme.next(), remote.put("theme", "dark"));
    assert_eq!(state.unwrap().unwrap().values[0].bytes, "dark");

    let first = Lock::acquire(&locks, "lock", "ann", TTL).await.unwrap();
    let number = first.fencing_number();
    let (second, _) = tokio::join!(Lock::acquire(&locks, "lock", "bob", TTL), first.release());
    assert!(second.unwrap().fencing_number() > number);
}

#[tokio::test(start_paused = true)]
async fn the_rules_of_the_gate_hold() {
    let mut waiting = config("n1");
    waiting.seeds = vec![dynamokv_testkit::reserved_address()];
    let waiting = TestNode::start(waiting).await;
    let refusal = local(&waiting).get("key").await.unwrap_err();
    assert!(matches!(refusal, Error::NotApplied(_)), "{refusal:?}");
    assert_eq!(reason(&refusal), Reason::NotMember);

    let nodes = cluster(3).await;
    let refusal = locks(&nodes).await.counter("sum").add(1).await.unwrap_err();
    assert_eq!(reason(&refusal), Reason::KeyspaceKind);

    let client = local(&nodes[0]);
    let refusal = client.put("large", vec![0; 5 << 20]).await.unwrap_err();
    assert_eq!(reason(&refusal), Reason::Length);
}

#[tokio::test(start_paused = true)]
async fn a_call_for_another_identity_does_not_get_every_role() {
    let nodes = cluster(1).await;
    let client = local(&nodes[0]);

    let caller = Access::forwarding([("authorization", "unchecked".to_owned())].into());
    let refusal = caller.scope(client.get("key")).await.unwrap_err();
    assert!(matches!(refusal, Error::Denied(_)), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_pause_does_not_begin_after_it() {
    let nodes = cluster(3).await;
    let paused_ms = Arc::new(AtomicU64::new(0));
    let ahead = Arc::clone(&paused_ms);
    let clock = move || Instant::now() + Duration::from_millis(ahead.load(Relaxed));
    let pauses = nodes[0].parts().pauses();
    pauses.set_clock(Arc::new(clock));

    let once = ClientConfig {
        attempts_max: 1,
        ..ClientConfig::default()
    };
    let client = nodes[0].running().client_with(once).unwrap();
    let context = Context::new();

    // The first calls go alone, and the others share a stream.
    let put = |number| client.put_with(format!("key{number}"), "late", &context);
    let mut puts = Box::pin(join_all((0..8).map(put)));
    assert!((&mut puts).now_or_never().is_none());
    paused_ms.store(2_000, Relaxed);

    for refusal in puts.await.into_iter().map(Result::unwrap_err) {
        assert_eq!(refusal.outcome(), Outcome::NotApplied);
        assert!(
            refusal.to_string().contains("before the request"),
            "{refusal}"
        );
    }
    // A new call needs no retry.
    put(8).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_watches_and_waits_for_locks_fail_once_the_node_has_stopped() {
    for is_clean in [true, false] {
        let mut nodes = cluster(3).await;
        let locks = locks(&nodes).await;
        let client = local(&nodes[0]);
        let lock = Lock::acquire(&locks, "lock", "ann", TTL).await.unwrap();
        let mut watch = client.watch("key");
        watch.next().await.unwrap().unwrap();

        let stop = async {
            // The watch and the rival wait by then.
            sleep(Duration::from_secs(1)).await;
            match is_clean {
                true => nodes[0].stop().await,
                false => nodes[0].kill().await,
            }
        };
        let rival = Lock::acquire(&locks, "lock", "bob", TTL);
        let ended = async { tokio::join!(watch.next(), rival, stop, lock.lost()) };
        let (state, rival, ..) = timeout(TIMEOUT, ended).await.unwrap();

        assert_stopped(&state.unwrap().unwrap_err());
        assert!(watch.next().await.is_none());
        assert_stopped(&rival.unwrap_err());
        assert_stopped(&client.ping().await.unwrap_err());
        for put in join_all((0..8).map(|_| client.put("key", "value"))).await {
            assert_stopped(&put.unwrap_err());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_stop_meets_is_finished_or_reported_as_unknown() {
    for is_clean in [true, false] {
        let mut nodes = cluster(3).await;
        let client = local(&nodes[0]);
        client.put("ready", "yes").await.unwrap();

        let context = Context::new();
        let put = |number| client.put_with(format!("key{number}"), "value", &context);
        let stop = async {
            // The copies of the writes are under way then.
            sleep(Duration::from_millis(1)).await;
            match is_clean {
                true => nodes[0].stop().await,
                false => nodes[0].kill().await,
            }
        };
        let (puts, ()) = tokio::join!(join_all((0..8).map(put)), stop);

        let expected = (!is_clean).then_some(Outcome::Unknown);
        for put in puts {
            let outcome = put.as_ref().err().map(Error::outcome);
            assert_eq!(outcome, expected, "{put:?}");
        }
    }
}

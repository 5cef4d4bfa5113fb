//! Replication streams between two nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{
    Refusal, ReplicaAnswer, ReplicaError, ReplicaState, ReplicaTransport, ReplicaWrite,
};
use dynamokv_rpc::pb::{self, dynamo_rpc_client::DynamoRpcClient};
use dynamokv_rpc::{PeersConfig, ServerBuilder, ServerConfig};
use dynamokv_storage::{State, Value};
use dynamokv_testkit::network;
use dynamokv_vclock::{ActorId, Dot, Epoch, HybridTime};
use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use tokio::net::{TcpListener, TcpStream};

use crate::fakes::{Barrier, FakePeer, NODE, Received, read, siblings, state, write};
use crate::peers::{builder, long_timeouts, peers_at, peers_with, start};
use crate::running::{Running, TIMEOUT, in_time};

#[tokio::test]
async fn requests_that_are_ready_at_the_same_time_share_a_message() {
    let (fake, peers, _server) = start(FakePeer::default()).await;
    let names: Vec<String> = (0..10).map(|number| format!("k{number}")).collect();
    let written = names
        .iter()
        .map(|name| peers.write(NODE, write(name), TIMEOUT));
    let written = in_time(join_all(written)).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    let together = names.iter().map(|name| write(name)).collect();
    assert_eq!(fake.take_received(), [Received::PutAll(together)]);
}

#[tokio::test]
async fn a_read_does_not_wait_for_the_writes_that_it_came_with() {
    let (fake, peers, _server) = start(FakePeer {
        put_barrier: Barrier::closed(),
        ..FakePeer::default()
    })
    .await;
    let written = tokio::spawn({
        let peers = peers.clone();
        async move { peers.write(NODE, write("w"), TIMEOUT).await }
    });
    in_time(fake.put_barrier.wait_for_arrival()).await;
    in_time(peers.read(NODE, read("r"), TIMEOUT)).await.unwrap();
    assert!(!written.is_finished());
    fake.put_barrier.release(1);
    assert_eq!(in_time(written).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn a_copy_that_the_requester_has_is_not_sent() {
    let same = ReplicaAnswer::Same { marked: true };
    let (_, peers, _server) = start(FakePeer {
        get: Ok(same.clone()),
        ..FakePeer::default()
    })
    .await;
    assert_eq!(
        in_time(peers.read(NODE, read("r"), TIMEOUT)).await,
        Ok(same)
    );
}

#[tokio::test]
async fn large_copies_are_sent_in_separate_messages() {
    let copy = ReplicaState {
        state: state(&"v".repeat(50_000)),
        marked: false,
    };
    let fake = Arc::new(FakePeer {
        get: Ok(ReplicaAnswer::Copy(copy.clone())),
        ..FakePeer::default()
    });
    let server = Running::start(builder(&fake)).await;
    let config = PeersConfig {
        message_bytes_max: 200_000,
        ..long_timeouts()
    };
    let peers = peers_with(server.address, config);
    let asked = (0..50).map(|_| peers.read(NODE, read("r"), TIMEOUT));
    for answer in in_time(join_all(asked)).await {
        assert_eq!(answer, Ok(ReplicaAnswer::Copy(copy.clone())));
    }
}

#[tokio::test]
async fn large_copies_from_the_cache_do_not_hold_back_an_earlier_read() {
    let copy = ReplicaState {
        state: state(&"v".repeat(70_000)),
        marked: false,
    };
    let (_, _, server) = start(FakePeer {
        get: Ok(ReplicaAnswer::Copy(copy)),
        ..FakePeer::default()
    })
    .await;
    let message = |reads: &[(u64, &str)]| pb::ReplicateRequest {
        fence: Some(read("r").fence.into()),
        requests: Vec::from_iter(reads.iter().map(|&(id, name)| pb::ReplicaRequest {
            id,
            ..(&read(name)).into()
        })),
    };
    let mut messages = vec![message(&[(0, "cached"), (1, "on disk")])];
    messages.extend((2..20).map(|id| message(&[(id, "cached")])));
    let mut client = DynamoRpcClient::new(server.channel());
    let answers = client.replicate(futures_util::stream::iter(messages));
    let mut answers = in_time(answers).await.unwrap().into_inner();
    let mut ids = Vec::new();
    while let Some(answer) = in_time(answers.message()).await.unwrap() {
        ids.extend(answer.results.iter().map(|result| result.id));
    }
    assert_eq!(ids, Vec::from_iter(0..20));
}

#[tokio::test]
async fn a_copy_larger_than_a_message_is_sent_in_parts() {
    let copy = ReplicaState {
        state: siblings(10, 20_000),
        marked: true,
    };
    let fake = Arc::new(FakePeer {
        get: Ok(ReplicaAnswer::Copy(copy.clone())),
        ..FakePeer::default()
    });
    let config = ServerConfig {
        peer_message_bytes_max: 60_000,
        ..ServerConfig::default()
    };
    let server = Running::start(ServerBuilder::new(config).peer(Arc::clone(&fake))).await;
    let config = PeersConfig {
        message_bytes_max: 60_000,
        ..long_timeouts()
    };
    let peers = peers_with(server.address, config);
    let for_repair = in_time(peers.read_for_repair(NODE, read("r"), TIMEOUT)).await;
    assert_eq!(for_repair, Ok(ReplicaAnswer::Copy(copy.clone())));
    fake.take_received();

    let read = in_time(peers.read(NODE, read("r"), TIMEOUT)).await;
    assert_eq!(read, Ok(ReplicaAnswer::Copy(copy.clone())));
    assert_eq!(fake.take_received().len(), 5, "two values a part");

    let request = ReplicaWrite {
        delta: copy.state.clone().into(),
        ..write("w")
    };
    in_time(peers.write(NODE, request, TIMEOUT)).await.unwrap();
    let mut joined = State::new();
    for asked in fake.take_received() {
        let Received::PutAll(writes) = asked else {
            panic!("{asked:?}");
        };
        joined.join_ref(&writes[0].delta);
    }
    assert_eq!(joined, copy.state);
}

#[tokio::test]
async fn a_large_copy_is_a_call_of_its_own_with_the_id_of_its_write() {
    let (fake, peers, _server) = start(FakePeer::default()).await;
    let large = ReplicaWrite {
        delta: mebibyte().delta.of_write(7),
        ..mebibyte()
    };

    // More than may be on their way at once, so each must give its room back.
    for _ in 0..17 {
        let list = [large.clone(), write("small")].map(|write| (write, TIMEOUT));
        let written: Vec<_> = in_time(peers.write_all(NODE, list.into_iter()).collect()).await;
        assert!(written.iter().all(|(_, it)| it.is_ok()), "{written:?}");

        let mut received = fake.take_received();
        received.retain(|it| *it != Received::PutAll(vec![write("small")]));
        let [Received::Put(put)] = &received[..] else {
            panic!("the large copy has shared the stream");
        };
        assert!(*put == large && put.delta.write() == Some(7));
    }
}

#[tokio::test]
async fn a_large_copy_gets_the_refusal_of_its_replica() {
    let refusal = Err(Refusal::NotOwner.into());
    let (_, peers, _server) = start(FakePeer {
        put: refusal.clone(),
        ..FakePeer::default()
    })
    .await;
    assert_eq!(
        in_time(peers.write(NODE, mebibyte(), TIMEOUT)).await,
        refusal
    );
}

#[tokio::test]
async fn a_read_for_repair_is_a_call_of_its_own() {
    let copy = ReplicaState {
        state: state("copy"),
        marked: true,
    };
    for answer in [
        Ok(ReplicaAnswer::Copy(copy)),
        Ok(ReplicaAnswer::Same { marked: true }),
        Err(Refusal::NotOwner.into()),
    ] {
        let (fake, peers, _server) = start(FakePeer {
            get: answer.clone(),
            ..FakePeer::default()
        })
        .await;

        // A stream answers for this key at once, which the fake does not note.
        let got = in_time(peers.read_for_repair(NODE, read("cached"), TIMEOUT)).await;
        assert_eq!(got, answer);
        assert_eq!(fake.take_received(), [Received::Get(read("cached"))]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_queue_for_a_silent_node_is_limited() {
    // This listener takes connections; no server ever answers.
    let silent = network::listen().await;
    let peers = peers_at(silent.address.parse().unwrap());
    let large = |_| peers.write(NODE, mebibyte(), Duration::from_millis(500));
    let results = in_time(join_all((0..40).map(large))).await;
    let refused = results.iter().filter(
        |result| matches!(result, Err(ReplicaError::Failed(words)) if words.contains("not sent")),
    );
    let refused = refused.count();
    // 16 MiB are calls of their own, 16 MiB are queued, and nothing was sent.
    assert_eq!(refused, 40 - 2 * 15, "{results:?}");
}

#[tokio::test]
async fn an_open_stream_does_not_delay_a_stop() {
    let fake = Arc::new(FakePeer::default());
    let config = ServerConfig {
        stop_grace: Duration::from_secs(3600),
        ..ServerConfig::default()
    };
    let mut server = Running::start(ServerBuilder::new(config).peer(fake)).await;
    let peers = peers_at(server.address);
    in_time(peers.write(NODE, write("k"), TIMEOUT))
        .await
        .unwrap();
    server.ask_to_stop();
    in_time(server.stopped()).await.unwrap();
    let result = in_time(peers.write(NODE, write("k"), TIMEOUT)).await;
    assert!(
        matches!(result, Err(ReplicaError::Unreachable(_))),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_broken_stream_says_once_that_there_is_no_answer() {
    let (fake, _, server) = start(FakePeer {
        put_barrier: Barrier::closed(),
        ..FakePeer::default()
    })
    .await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = peers_at(relay.local_addr().unwrap());

    let relay_until_the_write = async {
        let (mut near, _) = relay.accept().await.unwrap();
        let mut far = TcpStream::connect(server.address).await.unwrap();
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            _ = fake.put_barrier.wait_for_arrival() => {}
        }
    };
    let write_to_open_stream = async {
        peers.read(NODE, read("r"), TIMEOUT).await.unwrap();
        peers.write(NODE, write("w"), TIMEOUT).await
    };

    let ((), written) = in_time(join(relay_until_the_write, write_to_open_stream)).await;
    let error = written.unwrap_err().to_string();
    assert_eq!(error.matches("no answer").count(), 1, "{error}");
}

fn mebibyte() -> ReplicaWrite {
    let value = Value::new(HybridTime(1), Bytes::from(vec![0; 1 << 20]));
    let dot = Dot::new(ActorId::new(1, Epoch(1)), 1);
    ReplicaWrite {
        delta: State::delta(dot, value, &Default::default()).into(),
        ..write("large")
    }
}

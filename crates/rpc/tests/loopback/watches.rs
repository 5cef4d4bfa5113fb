//! Waiting watches hold back neither other calls nor a stop, and end with their callers.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{
    Caller, Get, NodeId, Operation, Outcomes, Reason, Request, Store, Values, Watch, Watched,
    concurrently,
};
use dynamokv_rpc::pb::{self, store_client::StoreClient};
use dynamokv_rpc::{KvFrontEnd, ServerBuilder, ServerConfig};
use futures_util::stream;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

use crate::running::{Running, in_time};

/// Answers a get at once, and a watch at the end of its wait. Counts the watches that wait.
#[derive(Default)]
struct Unchanging(watch::Sender<u64>);

struct Waiting<'a>(&'a Unchanging);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}

impl Store for Unchanging {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            let Operation::Watch(watch) = request.operation else {
                return Ok(Values::new(request.key, Vec::new(), NodeId(1)).into());
            };

            self.0.send_modify(|count| *count += 1);
            let _waiting = Waiting(self);
            tokio::time::sleep(watch.wait).await;
            Ok(Watched::new(watch.token, None).into())
        })
    }
}

impl Unchanging {
    async fn until_waiting(&self, count: u64) {
        in_time(self.0.subscribe().wait_for(|now| *now == count))
            .await
            .unwrap();
    }
}

/// Starts a server with room for one request.
async fn start() -> (Arc<Unchanging>, Running, StoreClient<Channel>) {
    let store = Arc::new(Unchanging::default());
    let config = ServerConfig {
        client_requests_max: 1,
        stop_grace: Duration::from_secs(3_600),
        ..ServerConfig::default()
    };

    let front_end = KvFrontEnd::standalone(Arc::clone(&store));
    let server = Running::start(ServerBuilder::new(config).store(front_end)).await;
    let client = StoreClient::new(server.channel());
    (store, server, client)
}

fn call(id: u64, operation: pb::call::Operation) -> pb::Call {
    let mut call = pb::Call::from(operation);
    call.id = id;
    call
}

fn watch(id: u64) -> pb::Call {
    let mut watch = Watch::new(Get::default(), "token");
    watch.wait = Duration::from_secs(3_600);
    let message = Request::new("", "key", watch).try_into().unwrap();
    call(id, pb::call::Operation::Watch(Box::new(message)))
}

fn get(id: u64) -> pb::Call {
    call(id, pb::call::Operation::Get(pb::GetRequest::default()))
}

fn reason(reply: &pb::Reply) -> Option<Reason> {
    match &reply.outcome {
        Some(pb::reply::Outcome::Failure(failure)) => Some(Reason::named(&failure.reason)),
        _ => None,
    }
}

#[tokio::test]
async fn a_single_watch_holds_no_permit_and_ends_with_its_caller_or_the_server() {
    let (store, mut server, client) = start().await;
    let send = |calls: Vec<pb::Call>| {
        let mut client = client.clone();
        tokio::spawn(async move { client.batch(pb::Calls::from(calls)).await })
    };

    let abandoned = send(vec![watch(0)]);
    store.until_waiting(1).await;
    let interrupted = send(vec![watch(0)]);
    store.until_waiting(2).await;
    send(vec![get(0)]).await.unwrap().unwrap();

    let refused = send(vec![get(0), watch(1)]).await.unwrap().unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);

    abandoned.abort();
    store.until_waiting(1).await;

    server.ask_to_stop();
    let replies = in_time(interrupted).await.unwrap().unwrap().into_inner();
    assert_eq!(reason(&replies.replies[0]), Some(Reason::NotMember));
    in_time(server.stopped()).await.unwrap();
}

#[tokio::test]
async fn the_watches_of_a_pipeline_are_outside_its_window_and_can_be_cancelled() {
    let (store, mut server, mut client) = start().await;
    let (calls, mut unsent) = mpsc::unbounded_channel::<pb::Calls>();
    let input = stream::poll_fn(move |context| unsent.poll_recv(context));
    let mut output = client.pipeline(input).await.unwrap().into_inner();

    calls
        .send(Vec::from_iter((0..300).map(watch)).into())
        .unwrap();
    store.until_waiting(300).await;

    let cancel = call(
        7,
        pb::call::Operation::CancelWatch(pb::CancelWatch::default()),
    );
    for (call, expected) in [
        (get(300), None),
        (watch(7), Some(Reason::Malformed)),
        (cancel, Some(Reason::Other)),
    ] {
        calls.send(vec![call.clone()].into()).unwrap();
        let replies = in_time(output.message()).await.unwrap().unwrap().replies;
        assert_eq!((replies[0].id, reason(&replies[0])), (call.id, expected));
    }
    store.until_waiting(299).await;

    server.ask_to_stop();
    let mut reasons = Vec::new();
    while let Some(message) = in_time(output.message()).await.unwrap() {
        reasons.extend(message.replies.iter().map(reason));
    }
    assert_eq!(reasons, [Some(Reason::NotMember); 299]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_before_the_deadline_of_its_call() {
    let front_end = KvFrontEnd::standalone(Unchanging::default());
    let front_end = front_end.local_caller(Arc::new(dynamokv_api::Trusted));
    let mut request = tonic::Request::new(pb::Calls::from(vec![watch(0)]));
    request.set_timeout(Duration::from_secs(10));

    let began = tokio::time::Instant::now();
    let replies = pb::store_server::Store::batch(&front_end, request).await;
    let reply = replies.unwrap().into_inner().replies.remove(0);
    assert_eq!(reply.try_into(), Ok(Watched::new("token".into(), None)));
    assert_eq!(began.elapsed().as_secs(), 8);
}

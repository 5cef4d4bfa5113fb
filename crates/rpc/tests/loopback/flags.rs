//! The flags of a gRPC write reach the store as a mutation.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{
    Caller, Increment, Mutation, NodeId, Operation, Outcomes, Request, Store, Trusted, Values,
    Write, concurrently,
};
use dynamokv_proto::KvRequest;
use dynamokv_rpc::pb::kv_server::Kv;
use dynamokv_rpc::{KvFrontEnd, pb};
use parking_lot::Mutex;

/// Records the operations that it is given.
#[derive(Default)]
struct Recorder(Mutex<Vec<Operation>>);

impl Store for Recorder {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            self.0.lock().push(request.operation);
            Ok(Values::new(Default::default(), Vec::new(), NodeId(1)).into())
        })
    }
}

/// Returns a write of each action, with all fields that the action has, and the action's name.
fn writes() -> [(Write, &'static str); 6] {
    let ttl = Some(Duration::from_secs(5));

    let mut delete = Write::default();
    delete.context = "seen".into();
    delete.replace = true;

    let mut put = delete.clone();
    put.value = Some("tea".into());
    put.content_type = Some("text/plain".to_owned());
    put.ttl = ttl;
    put.keep_ttl = true;
    put.return_values = true;

    let mut touch = Write::touch();
    touch.ttl = ttl;
    touch.if_version = Some(7);

    let mut increment = Write::increment(Increment::by(2).at_least(0).at_most(9));
    increment.ttl = ttl;

    let mut writes = [
        (put, "put"),
        (delete, "delete"),
        (touch, "touch"),
        (increment, "increment"),
        (Write::program("commands".into()), "program"),
        (Write::settle(""), "settle"),
    ];
    for (write, _) in &mut writes {
        write.idempotency_key = "first".into();
        write.repeated = true;
        write.age = Some(Duration::from_secs(1));
    }
    writes
}

/// Sends a write alone and in a batch.
async fn send_twice(store: impl Store, write: &Write) {
    let front_end = KvFrontEnd::standalone(store).local_caller(Arc::new(Trusted));

    let operation = Some(match Request::new("", "k", write.clone()).try_into() {
        Ok(KvRequest::Put(put)) => {
            let call = tonic::Request::new(put.clone());
            front_end.put(call).await.unwrap();
            pb::operation::Operation::Put(put)
        }
        Ok(KvRequest::Delete(delete)) => {
            let call = tonic::Request::new(delete.clone());
            front_end.delete(call).await.unwrap();
            pb::operation::Operation::Delete(delete)
        }
        other => panic!("no write: {other:?}"),
    });

    let operations = vec![pb::Operation { operation }];
    let batch = tonic::Request::new(pb::BatchRequest { operations });
    front_end.batch(batch).await.unwrap();
}

#[tokio::test]
async fn a_store_gets_mutations() {
    for (write, name) in writes() {
        let store = Arc::new(Recorder::default());
        send_twice(store.clone(), &write).await;

        let mutation = Mutation::try_from(write).unwrap();
        assert_eq!(mutation.action.name(), name);
        assert_eq!(*store.0.lock(), vec![Operation::Mutation(mutation); 2]);
    }
}

#[tokio::test]
async fn flags_that_contradict_each_other_are_left_to_the_store() {
    for (mut write, name) in writes().into_iter().skip(2) {
        write.keep_ttl = true;
        assert!(Mutation::try_from(write.clone()).is_err(), "{name}");

        let store = Arc::new(Recorder::default());
        send_twice(store.clone(), &write).await;
        assert_eq!(*store.0.lock(), vec![Operation::Write(write); 2]);
    }
}

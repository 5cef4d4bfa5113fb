//! Services that panic.

use std::collections::BTreeMap;

use dynamokv_rpc::api::{Caller, Failure, NodeId, Outcomes, Request, Store, Values};
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::tonic::Code;
use dynamokv_rpc::{KvFrontEnd, ServerBuilder, ServerConfig, failure_in, pb};
use futures_util::{StreamExt, stream};

use crate::kv::get;
use crate::running::{Running, in_time};

/// Answers in order. It panics when it is called with the key `early`, or comes to the key `late`.
struct Fragile;

impl Store for Fragile {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        assert!(requests.iter().all(|request| request.key != "early"));
        let answer = |request: Request| {
            assert_ne!(request.key, "late");
            Ok(Values::new(request.key, Vec::new(), NodeId(1)).into())
        };
        stream::iter(requests).map(answer).enumerate().boxed()
    }
}

async fn start(front_end: KvFrontEnd) -> Running {
    Running::start(ServerBuilder::new(ServerConfig::default()).store(front_end)).await
}

/// Reads batches of keys through one pipeline. Returns the kind of each read's failure.
async fn pipeline(running: &Running, batches: &[&[&'static str]]) -> Vec<Option<pb::ErrorKind>> {
    let mut ids = 0..;
    let mut messages = Vec::new();
    for keys in batches {
        let operations = keys.iter().zip(&mut ids).map(|(key, id)| {
            let operation = Some(pb::operation::Operation::Get(get(key)));
            let operation = Some(pb::Operation { operation });
            pb::NumberedOperation { id, operation }
        });
        let operations = operations.collect();
        messages.push(pb::PipelineRequest { operations });
    }

    let mut client = KvClient::new(running.channel());
    let mut responses = client.pipeline(stream::iter(messages)).await.unwrap();
    let mut kinds = BTreeMap::new();
    while let Some(response) = in_time(responses.get_mut().message()).await.unwrap() {
        for numbered in response.results {
            let kind = match numbered.result.unwrap().result.unwrap() {
                pb::operation_result::Result::Failure(failure) => Some(failure.kind()),
                _ => None,
            };
            assert_eq!(kinds.insert(numbered.id, kind), None, "answered twice");
        }
    }
    kinds.into_values().collect()
}

const INTERNAL: Option<pb::ErrorKind> = Some(pb::ErrorKind::Internal);

#[tokio::test]
async fn a_call_fails_as_internal_without_the_text_of_the_panic() {
    let running = start(KvFrontEnd::standalone(Fragile)).await;
    let mut client = KvClient::new(running.channel());

    for key in ["early", "late"] {
        let status = client.get(get(key)).await.unwrap_err();
        assert_eq!(status.code(), Code::Internal);
        let message = failure_in(&status).unwrap().message;
        assert!(message.contains("panicked") && !message.contains(key));
    }
    client.get(get("fine")).await.unwrap();
}

#[tokio::test]
async fn a_pipeline_loses_only_the_rest_of_the_batch() {
    let running = start(KvFrontEnd::standalone(Fragile)).await;
    let kinds = pipeline(&running, &[&["a", "late", "b"], &["early"], &["c"]]).await;
    assert_eq!(kinds, [None, INTERNAL, INTERNAL, INTERNAL, None]);
}

#[tokio::test]
async fn a_function_fails_only_its_own_read() {
    let read = |request: Request| async move {
        assert_ne!(request.key, "late");
        Ok::<_, Failure>(Some(request.key))
    };
    let running = start(KvFrontEnd::read_only(read)).await;
    let kinds = pipeline(&running, &[&["a", "late", "b"]]).await;
    assert_eq!(kinds, [None, INTERNAL, None]);
}

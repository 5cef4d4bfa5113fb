//! An operator's tool asks the service `Control` what a cancel would do, and what a zone costs.

use dynamokv::rpc::pb::control_call::Operation;
use dynamokv::rpc::pb::control_client::ControlClient;
use dynamokv::rpc::pb::control_reply::Outcome;
use dynamokv::rpc::pb::{CancelRequest, ControlCall, SurvivalRequest, cancel_request};
use dynamokv::{EngineKind, Node, NodeConfig};
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::embedded::WAIT;

#[tokio::test]
async fn main() {
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.engine = EngineKind::Memory;
    config.single = true;
    let node = Node::builder(config).start().await.unwrap();
    assert!(node.wait_until_stable(2 * WAIT).await);

    let survival = run(&node, Operation::Survival(SurvivalRequest::default())).await;
    assert!(matches!(survival, Ok(Outcome::Survival(found)) if found.zones.is_empty()));

    let mut cancel = CancelRequest::default();
    cancel.dry_run = true;
    cancel.scope = Some(cancel_request::Scope::All(true));
    let nothing_is_open = run(&node, Operation::Cancel(cancel)).await.unwrap_err();
    assert_eq!(nothing_is_open.code(), Code::FailedPrecondition);
}

/// Calls again while the connection fails, since a node closes its connections after a stall.
async fn run(node: &Node, operation: Operation) -> Result<Outcome, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address())).unwrap();
    let mut call = ControlCall::default();
    call.operation = Some(operation);

    for _ in 0..20 {
        match ControlClient::new(endpoint.connect_lazy()).run(call.clone()).await {
            Err(status) if std::error::Error::source(&status).is_some() => eprintln!("{status}"),
            reply => return Ok(reply?.into_inner().outcome.unwrap()),
        }
    }
    panic!("each connection has failed");
}

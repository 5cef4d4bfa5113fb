use std::sync::Arc;
use std::time::Duration;

use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::{ServerBuilder, ServerConfig, pb};
use dynamokv_testkit::network;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use tonic::Code;
use tonic::body::Body;
use tonic::codec::EncodeBody;
use tonic::codegen::http::Request;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::fakes::{Barrier, FakeKv, FakePeer, serving};
use crate::kv::get;
use crate::running::{Running, TIMEOUT, in_time};

fn stuck() -> Arc<FakeKv> {
    Arc::new(FakeKv {
        barrier: Barrier::closed(),
        ..FakeKv::default()
    })
}

#[tokio::test]
async fn health_is_serving_once_the_node_is_ready() {
    let builder = serving(ServerConfig::default(), Arc::new(FakeKv::default()));
    let server = Running::start(builder).await;
    let mut client = HealthClient::new(server.channel());
    let mut status = async |service: &str| {
        let request = HealthCheckRequest {
            service: service.to_owned(),
        };
        client
            .check(request)
            .await
            .map(|response| response.into_inner().status())
    };
    for service in ["", "dynamokv.v1.Kv", "dynamokv.v1.Store"] {
        assert_eq!(status(service).await.unwrap(), ServingStatus::NotServing);
    }
    server.health.set_ready(true);
    let ready = async {
        while status("").await.unwrap() != ServingStatus::Serving {}
        status("dynamokv.v1.Kv").await.unwrap()
    };
    assert_eq!(in_time(ready).await, ServingStatus::Serving);
    assert_eq!(
        status("dynamokv.v1.RawKV").await.unwrap_err().code(),
        Code::NotFound
    );
}

#[tokio::test]
async fn a_request_in_http1_is_told_where_http_is_served() {
    for (method, address, words) in [
        ("GET", None, "`dynamokv gateway`"),
        ("PUT", Some("127.0.0.1:0"), "--http-listen"),
        ("POST", Some("127.0.0.1:8081"), "at 127.0.0.1:8081"),
    ] {
        let builder = ServerBuilder::new(ServerConfig::default());
        let server = Running::start(builder.http_address(address.map(str::to_owned))).await;
        let connecting = tokio::net::TcpStream::connect(server.address);
        let mut stream = connecting.await.unwrap();
        let body = "a".repeat(100_000);
        let request = format!("{method} / HTTP/1.1\r\ncontent-length: 100000\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        in_time(stream.read_to_string(&mut answer)).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(answer.contains(words), "{answer}");
    }
}

#[tokio::test]
async fn reflection_lists_the_services_and_describes_them() {
    let builder = serving(ServerConfig::default(), Arc::new(FakeKv::default()))
        .peer(Arc::new(FakePeer::default()));
    let server = Running::start(builder).await;
    let mut client = ServerReflectionClient::new(server.channel());
    let mut ask = async |question| {
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(question),
        };
        let mut answers = client
            .server_reflection_info(futures_util::stream::iter([request]))
            .await
            .unwrap()
            .into_inner();
        answers
            .message()
            .await
            .unwrap()
            .unwrap()
            .message_response
            .unwrap()
    };
    let MessageResponse::ListServicesResponse(list) =
        ask(MessageRequest::ListServices(String::new())).await
    else {
        panic!("no list");
    };
    let names: Vec<_> = list
        .service
        .into_iter()
        .map(|service| service.name)
        .collect();
    for service in [
        "dynamokv.v1.Kv",
        "dynamokv.v1.Store",
        "dynamokv.v1.Admin",
        "dynamokv.v1.DynamoRPC",
        "grpc.health.v1.Health",
    ] {
        assert!(
            names.iter().any(|name| name == service),
            "{service} is not in {names:?}"
        );
    }
    let file = ask(MessageRequest::FileContainingSymbol(
        "dynamokv.v1.Kv".to_owned(),
    ))
    .await;
    assert!(
        matches!(file, MessageResponse::FileDescriptorResponse(_)),
        "{file:?}"
    );
}

#[tokio::test]
async fn requests_above_the_limit_are_refused_at_once() {
    let fake = stuck();
    let config = ServerConfig {
        client_requests_max: 1,
        ..ServerConfig::default()
    };
    let server = Running::start(serving(config, Arc::clone(&fake))).await;
    let mut client = KvClient::new(server.channel());
    let first = tokio::spawn({
        let mut client = client.clone();
        async move { client.get(get("k")).await }
    });
    in_time(fake.barrier.wait_for_arrival()).await;
    let status = in_time(client.get(get("k"))).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().contains("1 client requests"), "{status:?}");
    fake.barrier.release(2);
    in_time(first).await.unwrap().unwrap();
    in_time(client.get(get("k")))
        .await
        .expect("there is room again");
}

/// A channel of tonic would end the call by a timer of its own.
#[tokio::test(start_paused = true)]
async fn a_call_is_cancelled_at_its_deadline() {
    let builder = serving(ServerConfig::default(), stuck());
    let load = builder.load();
    let server = Running::start(builder).await;
    let stream = network::dial(&server.address.to_string()).await.unwrap();
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    // A body that never arrives, so that no handler can answer first.
    let body = futures_util::stream::pending::<Result<pb::GetRequest, tonic::Status>>();
    let encoder = tonic_prost::ProstEncoder::new(Default::default());
    let request = Request::post(format!("http://{}/dynamokv.v1.Kv/Get", server.address))
        .header("grpc-timeout", "20m")
        .body(Body::new(EncodeBody::new_client(encoder, body, None, None)));
    let response = in_time(sender.send_request(request.unwrap()))
        .await
        .unwrap();
    let status = tonic::Status::from_header_map(response.headers()).unwrap();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Cancelled, "Timeout expired")
    );
    assert_eq!(load.client_requests().in_use, 0);
}

#[tokio::test]
async fn connections_above_the_limit_are_closed() {
    let config = ServerConfig {
        connections_max: 1,
        ..ServerConfig::default()
    };
    let server = Running::start(serving(config, Arc::new(FakeKv::default()))).await;
    let mut first = KvClient::new(server.channel());
    first.get(get("k")).await.unwrap();
    let mut second = KvClient::new(server.channel());
    in_time(second.get(get("k"))).await.unwrap_err();
    first.get(get("k")).await.unwrap();
    drop(first);
    let room = async { while second.get(get("k")).await.is_err() {} };
    in_time(room).await;
}

#[tokio::test]
async fn a_clean_stop_finishes_requests_and_reports_not_serving() {
    let fake = stuck();
    let config = ServerConfig {
        stop_grace: 10 * TIMEOUT,
        ..ServerConfig::default()
    };
    let mut server = Running::start(serving(config, Arc::clone(&fake))).await;
    server.health.set_ready(true);
    let idle = KvClient::new(server.channel());
    let mut client = idle.clone();
    let waiting = tokio::spawn(async move { client.get(get("k")).await });
    in_time(fake.barrier.wait_for_arrival()).await;
    let health = server.health.clone();
    server.ask_to_stop();
    let unready = async {
        while health.is_ready() {
            tokio::task::yield_now().await;
        }
    };
    in_time(unready).await;
    health.set_ready(true);
    assert!(!health.is_ready(), "a stop is final");
    fake.barrier.release(1);
    in_time(waiting).await.unwrap().expect("it was under way");
    in_time(server.stopped())
        .await
        .expect("an idle connection does not hold it up");
    drop(idle);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_request_does_not_delay_the_stop() {
    let fake = stuck();
    let config = ServerConfig {
        stop_grace: Duration::from_millis(200),
        ..ServerConfig::default()
    };
    let mut server = Running::start(serving(config, Arc::clone(&fake))).await;
    let mut client = KvClient::new(server.channel());
    let waiting = tokio::spawn(async move { client.get(get("k")).await });
    in_time(fake.barrier.wait_for_arrival()).await;
    let began = Instant::now();
    server.ask_to_stop();
    in_time(server.stopped()).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(200));
    in_time(waiting).await.unwrap().unwrap_err();
}

//! An identity ends with its certificate, on open connections too.

use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{PipelineRequest, PipelineResponse, TopologyRequest};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::Error;
use dynamokv_security::{CertificateInfo, Role, SecuritySettings, Token, Tokens, serial_number};
use futures_util::stream::pending;
use tonic::{Code, Request, Streaming};

use super::gateways::{gateway_with, through};
use super::support::{holds_within, http};
use super::*;

/// Opens a stream that its client never ends.
async fn stream(security: &ClientSecurity, address: &str) -> Fallible<Streaming<PipelineResponse>> {
    let mut kv = KvClient::new(security.channel(&endpoint(address).unwrap()));
    let opened = kv.pipeline(pending::<PipelineRequest>()).await;
    Ok(opened?.into_inner())
}

async fn ends(mut stream: Streaming<PipelineResponse>) {
    let next = tokio::time::timeout(TIMEOUT, stream.message()).await;
    assert!(!matches!(next.unwrap(), Ok(Some(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_end_when_the_certificate_of_their_client_expires() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let gateway = gateway_with(&certificates, vec![node.address().to_owned()], |_| {}).await;
    let prepare = async |short: &Path| {
        let shop = try_with_certificate(short, TlsMode::Required)?;
        let mut open = Vec::new();
        for address in [node.address(), gateway.grpc_address().unwrap()] {
            let client = raw(&shop, address);
            client.put("cart", "tea", b"").await?;
            open.push((client, stream(&shop, address).await?));
        }
        Ok((shop, open))
    };
    let (shop, open) = certificates.before_expiry("shop write", prepare).await;
    for (client, stream) in open {
        ends(stream).await;
        eventually("requests fail", async || client.get("cart").await.is_err()).await;
        assert!(shop.credentials().unwrap().has_expired());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_makes_nodes_and_gateways_not_ready_until_it_is_replaced() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let gateway = gateway_with(&certificates, vec![node.address().to_owned()], |_| {}).await;
    let ports = [node.running().admin_address(), gateway.admin_address()].map(Option::unwrap);

    // No test can set the clock of certificates. One that expires before it is loaded is ignored,
    // so a busy machine gets another.
    let expire = async |identity, port| {
        let valid_for = Duration::from_secs(3);
        let has_expired = async || {
            let (status, text) = http::get(port, "/readyz").await;
            status == 503 && text.contains("has expired")
        };
        eventually("it is not ready", async || {
            certificates.issue_for(identity, valid_for);
            holds_within(2 * valid_for, &has_expired).await
        })
        .await;
    };
    tokio::join!(expire("n1 node", ports[0]), expire("gw gateway", ports[1]));

    certificates.issue("n1 node");
    certificates.issue("gw gateway");
    for port in ports {
        eventually("it is ready", async || {
            http::get(port, "/readyz").await.0 == 200
        })
        .await;
    }
}

/// A port of `node` whose callers are checked by the returned tokens.
async fn port(
    certificates: &Certificates,
    node: &TestNode,
) -> (RunningServer, String, Arc<Tokens>) {
    let settings = SecuritySettings {
        certificate: Some(certificates.issue("port node")),
        ..SecuritySettings::default()
    };
    let (guard, _) = settings.load_as(Role::Node).unwrap();
    let tokens = Arc::default();
    let topology = Arc::new(Topology::of_proxy(1));
    let service = node.running().parts().service();
    let front_end = KvFrontEnd::new(service.clone(), move || Ok(Arc::clone(&topology)));
    let builder = ServerBuilder::new(ServerConfig::default())
        .guard(Arc::new(guard.with_tokens(Arc::clone(&tokens))))
        .store(front_end)
        .peer(service);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (
        RunningServer::spawn(builder, listener, async {}),
        address,
        tokens,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_certificate_is_refused_by_nodes_and_through_gateways() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let (_server, address, tokens) = port(&certificates, &node).await;
    let gateway = gateway_with(&certificates, vec![address.clone()], |_| {}).await;
    let grpc = gateway.grpc_address().unwrap();
    let paths = ["lost write", "n9 node", "gw9 gateway"].map(|lost| certificates.issue(lost));
    let [lost, peer, proxy] = paths
        .each_ref()
        .map(|path| with_certificate(path, TlsMode::Required));
    let open = stream(&lost, &address).await.unwrap();
    let behind = through(&gateway, &lost).await;
    behind.put("cart", "tea").await.unwrap();

    let serial = |path: &PathBuf| serial_number(&CertificateInfo::read(path).unwrap().serial);
    tokens.deny(paths.iter().map(|path| serial(path).unwrap()));
    assert!(matches!(behind.get("cart").await, Err(Error::Denied(_))));
    ends(open).await;
    let channel = peer.channel(&endpoint(&address).unwrap());
    let mut peer = dynamokv::rpc::pb::dynamo_rpc_client::DynamoRpcClient::new(channel);
    let gossip = peer.push_gossip(dynamokv::rpc::pb::PushGossipRequest::default());
    let mut refused = vec![gossip.await.unwrap_err()];
    for address in [&address, grpc] {
        refused.push(raw(&lost, address).get("cart").await.unwrap_err());
        let mut kv = KvClient::new(proxy.channel(&endpoint(address).unwrap()));
        let mut request = Request::new(TopologyRequest::default());
        let named = "shop write".parse().unwrap();
        request.metadata_mut().insert("x-dynamokv-caller", named);
        refused.push(kv.topology(request).await.unwrap_err());
    }
    for status in refused {
        assert_eq!(status.code(), Code::Unauthenticated, "{status}");
        assert!(status.message().contains("is denied"), "{status}");
    }
    let other = through(&gateway, &certificates.client("shop write")).await;
    other.get("cart").await.unwrap();
    tokens.deny([]);
    behind.get("cart").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_not_caught_up_tells_tokens_to_come_again() {
    let certificates = Certificates::new();
    let node = single(certificates.issue("n1 node"), |_| {}).await;
    let (_server, address, tokens) = port(&certificates, &node).await;
    let token = Token::create(1).unwrap();
    let header = format!("Bearer {}", token.secret());
    let mut kv = KvClient::new(certificates.nobody().channel(&endpoint(&address).unwrap()));
    let guard = dynamokv_security::Guard {
        clients: TlsMode::Optional,
        tokens: Some(Arc::clone(&tokens)),
        ..Default::default()
    };
    let routes = dynamokv_http::Router::new();
    let plain = dynamokv_http::Server::start_guarded("127.0.0.1:0", routes, 4, None, guard.into());
    let plain = plain.await.unwrap();
    for (is_current, code, status) in [
        (false, Code::Unavailable, 503),
        (true, Code::Unauthenticated, 401),
    ] {
        tokens.set_current(is_current);
        let mut request = Request::new(TopologyRequest::default());
        request
            .metadata_mut()
            .insert("authorization", header.parse().unwrap());
        assert_eq!(kv.topology(request).await.unwrap_err().code(), code);
        let headers = [("authorization", header.as_str())];
        let answer = http::send(plain.address(), "GET", "/metrics", &headers, "").await;
        assert_eq!(answer.status, status);
        connect(&certificates.client("n2 node"), &address)
            .await
            .unwrap();
    }
}

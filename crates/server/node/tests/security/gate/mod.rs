//! Every operation, by every front end, against every rule of the gate.

mod front_ends;

use dynamokv::NodeConfig;
use dynamokv::api::{
    DeleteRange, Get, Keys, ListKeys, Method, Operation, Range, Reason, Request, Response, Store,
    Trusted, Write,
};
use dynamokv::rpc::pb::CreateTokenRequest;
use dynamokv::vclock::{ActorId, CausalContext, ContextToken, Dot, Epoch};
use dynamokv_gateway::Gateway;
use futures_util::FutureExt;
use futures_util::future::join_all;

use self::front_ends::{FrontEnd, Verdict};
use super::support::{cluster_with, gossip_slowly, http, memory, set_keyspace};
use super::*;

/// A request, as far as the rules look at it.
#[derive(Debug, Clone, Copy)]
struct Case {
    is_stranger: bool,
    keyspace: &'static str,
    quorum: Option<u32>,
    timeout_s: u64,
    ttl_s: Option<u64>,
}

const PLAIN: Case = Case {
    is_stranger: false,
    keyspace: "default",
    quorum: None,
    timeout_s: 60,
    ttl_s: None,
};

const KEYSPACES: [(&str, &str); 4] = [
    ("registers", "linearizable ttl-max-s=60"),
    ("small", "bytes-max=1 ttl-max-s=60"),
    ("slow", "requests-per-second=1"),
    ("all", "read-quorum=3 strict write-quorum=3"),
];

/// Each case breaks one rule and all later ones, so the verdict shows their order too.
#[rustfmt::skip]
fn rules(method: Method) -> [(Case, Verdict); 8] {
    let is_paged = matches!(method, Method::Range | Method::ListKeys | Method::DeleteRange);
    let of_put = |reason, limit| if method == Method::Put { Err((reason, Some(limit))) } else { Ok(()) };
    let quota = Case { keyspace: "small", ..PLAIN };
    let ttl = Case { ttl_s: Some(61), ..quota };
    let deadline = Case { timeout_s: 600, ..ttl };
    let quorum = Case { quorum: Some(4), ..deadline };
    let keyspace = Case { keyspace: "registers", ..quorum };
    let form = Case { keyspace: "UPPER", ..keyspace };
    let role = Case { is_stranger: true, ..form };
    [
        (role, Err((Reason::Denied, None))),
        (form, Err((Reason::Malformed, None))),
        (keyspace, Err((Reason::KeyspaceKind, None))),
        (quorum, Err((Reason::Quorum, Some(3)))),
        (deadline, if is_paged { Ok(()) } else { Err((Reason::Timeout, Some(60_000))) }),
        (Case { timeout_s: 0, ..ttl }, Err((Reason::Timeout, Some(60_000)))),
        (ttl, of_put(Reason::Ttl, 60_000)),
        (quota, of_put(Reason::BytesQuota, 1)),
    ]
}

impl Case {
    fn request(self, method: Method) -> Request {
        let mut seen = CausalContext::new();
        seen.insert(Dot::new(ActorId::new(1, Epoch(1)), 1));
        let mut write = Write::default();
        write.context = ContextToken::seal(&seen, self.keyspace.as_bytes(), b"key").into();
        let operation: Operation = match method {
            Method::Get => Get::default().into(),
            Method::Put => {
                write.value = Some("value".into());
                write.ttl = self.ttl_s.map(Duration::from_secs);
                write.into()
            }
            Method::Delete => write.into(),
            Method::Range => Range::default().into(),
            Method::ListKeys => ListKeys::default().into(),
            Method::DeleteRange => DeleteRange::default().into(),
            other => panic!("add {other:?}"),
        };
        let mut request = Request::new(self.keyspace, "key", operation);
        request.quorum = self.quorum;
        request.timeout = Some(Duration::from_secs(self.timeout_s));
        request
    }
}

/// Three nodes and a gateway, which check the callers that send a token.
struct Setup {
    nodes: Vec<TestNode>,
    of_node: Vec<FrontEnd>,
    of_gateway: Vec<FrontEnd>,
    /// Has a role in none of the keyspaces.
    token: String,
    _gateway: Gateway,
    _certificates: Certificates,
}

impl Setup {
    async fn new(change: impl Fn(&mut NodeConfig)) -> Self {
        let certificates = Certificates::new();
        let nodes = cluster_with(3, |number, config| {
            config.tls_cert = Some(certificates.issue(&format!("n{number} node")));
            config.tls_clients = Some(TlsMode::Optional);
            config.http_listen = Some("127.0.0.1:0".to_owned());
            config.admin_listen = Some("127.0.0.1:0".to_owned());
            gossip_slowly(config);
            change(config);
            memory()
        })
        .await;
        for (name, settings) in KEYSPACES {
            set_keyspace(&nodes, name, settings).await;
        }
        let request = CreateTokenRequest {
            name: "stranger".to_owned(),
            roles: vec!["write/elsewhere".to_owned()],
            valid_for_s: 3_600,
            ..Default::default()
        };
        let created = nodes[0].client().admin().create_token(request).await;
        let token = created.unwrap().into_inner().token;
        let stranger = certificates.nobody().with_token(token.parse().unwrap());
        for node in &nodes {
            let knows = async || try_connect(&stranger, node.address()).await.is_ok();
            eventually("the token is known", knows).await;
            let mut expiring = PLAIN;
            expiring.ttl_s = Some(60);
            let direct = &front_ends(node)[0];
            let serves = async || {
                direct
                    .send(expiring.request(Method::Put), None)
                    .await
                    .is_ok()
            };
            eventually("the node knows the time", serves).await;
        }
        let seeds = vec![nodes[0].address().to_owned()];
        let gateway = gateways::gateway_with(&certificates, seeds, |config| {
            config.tls_cert = Some(certificates.issue("gw gateway write"));
            config.tls_clients = Some(TlsMode::Optional);
        })
        .await;
        Self {
            of_node: front_ends(&nodes[0]),
            of_gateway: FrontEnd::at(gateway.grpc_address().unwrap(), gateway.http_address()),
            nodes,
            token,
            _gateway: gateway,
            _certificates: certificates,
        }
    }

    fn all(&self) -> impl Iterator<Item = (&FrontEnd, Method)> {
        ways(&self.of_node).chain(ways(&self.of_gateway))
    }

    async fn send(&self, (front_end, method): (&FrontEnd, Method), case: Case) -> Verdict {
        let token = case.is_stranger.then_some(self.token.as_str());
        front_end.send(case.request(method), token).await
    }

    async fn expect(&self, way: (&FrontEnd, Method), case: Case, expected: Verdict) {
        let name = way.0.name();
        let method = way.1;
        assert_eq!(
            self.send(way, case).await,
            expected,
            "{method:?} by {name}: {case:?}"
        );
    }

    /// Requests of this method that the first node has counted, whatever their outcome.
    async fn counted(&self, method: Method) -> f64 {
        let address = self.nodes[0].running().admin_address().unwrap();
        let (_, page) = http::get(address, "/metrics").await;
        let name = method.name();
        http::sample(
            &page,
            &format!("dynamokv_request_duration_seconds_count{{operation=\"{name}\"}}"),
        )
    }
}

fn front_ends(node: &TestNode) -> Vec<FrontEnd> {
    let mut all = vec![FrontEnd::Direct(node.running().parts().service())];
    all.extend(FrontEnd::at(
        node.address(),
        node.running().http_address().unwrap(),
    ));
    all
}

fn ways(front_ends: &[FrontEnd]) -> impl Iterator<Item = (&FrontEnd, Method)> {
    let all = front_ends.iter();
    let all = all.flat_map(|front_end| Method::ALL.iter().map(move |method| (front_end, *method)));
    all.filter(|(front_end, method)| front_end.has(*method))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_by_every_front_end_meets_every_rule() {
    let mut setup = Setup::new(|_| {}).await;
    for way @ (_, method) in ways(&setup.of_node) {
        let mut requests = setup.counted(method).await;
        for (case, expected) in [(PLAIN, Ok(()))].into_iter().chain(rules(method)) {
            setup.expect(way, case, expected).await;
            requests += 1.0;
            assert_eq!(
                setup.counted(method).await,
                requests,
                "{method:?}: {case:?}"
            );
        }
    }
    for way @ (_, method) in ways(&setup.of_gateway) {
        for (mut case, expected) in [(PLAIN, Ok(()))].into_iter().chain(rules(method)) {
            // A gateway needs the timeout for its own wait, so it checks that first.
            if expected.is_err_and(|(reason, _)| reason != Reason::Timeout) {
                case.timeout_s = PLAIN.timeout_s;
            }
            setup.expect(way, case, expected).await;
        }
    }

    let slow = Case {
        keyspace: "slow",
        ..PLAIN
    };
    let limited = setup.all().map(async |way| {
        let refused = async || setup.send(way, slow).await == Err((Reason::RateQuota, Some(1)));
        eventually(
            &format!("{:?} by {} is limited", way.1, way.0.name()),
            refused,
        )
        .await;
    });
    join_all(limited).await;

    setup.nodes[2].kill().await;
    let of_all = Case {
        keyspace: "all",
        timeout_s: 5,
        ..PLAIN
    };
    let degraded = setup.all().map(async |way| {
        setup.expect(way, PLAIN, Ok(())).await;
        let verdict = setup.send(way, of_all).await;
        assert!(
            verdict.is_err(),
            "{:?} by {} ignores its keyspace's quorum",
            way.1,
            way.0.name()
        );
    });
    join_all(degraded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_ordinary_keyspace_needs_the_context_of_a_delete() {
    let setup = Setup::new(|_| {}).await;
    for front_end in setup.of_node.iter().chain(&setup.of_gateway) {
        for (keyspace, expected) in [
            ("default", Err((Reason::ContextRequired, None))),
            ("registers", Ok(())),
        ] {
            let mut request = Request::new(keyspace, "key", Write::default());
            request.timeout = Some(TIMEOUT);
            let verdict = front_end.send(request, None).await;
            assert_eq!(verdict, expected, "{keyspace} by {}", front_end.name());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_limit_does_not_make_many_empty_pages() {
    let nodes = cluster_with(3, |_, _| memory()).await;
    nodes[0].client().fill(300).await;
    nodes[0]
        .client()
        .order_keyspace("empty", Some("create"))
        .await
        .unwrap();
    let service = nodes[0].running().parts().service();
    let mut list = ListKeys::default();
    list.limit = Some(1);
    // A page may end by its time limit.
    for _ in 0..10 {
        let request = Request::new("empty", "", list.clone());
        let page: Keys = service.send(&Trusted, request).await.unwrap();
        assert!(page.keys.is_empty());
        let Some(cursor) = page.cursor else { return };
        list.cursor = cursor;
    }
    panic!("an empty keyspace has more than ten pages");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_needs_a_permit() {
    let setup = Setup::new(|config| config.in_flight_max = 1).await;
    let services: Vec<_> = setup
        .nodes
        .iter()
        .map(|node| node.running().parts().service())
        .collect();
    let mut held = Vec::new();
    for service in &services {
        eventually("a read waits for another node", async || {
            let mut read = Box::pin(service.send::<Response>(&Trusted, PLAIN.request(Method::Get)));
            let is_waiting = (&mut read).now_or_never().is_none();
            held.extend(is_waiting.then_some(read));
            is_waiting
        })
        .await;
    }

    // A gateway retries for a while before it passes a refusal on.
    let overloaded = Err((Reason::Overloaded, Some(1)));
    join_all(setup.all().map(|way| setup.expect(way, PLAIN, overloaded))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_outside_a_cluster_serves_no_operation() {
    let mut config = config("alone");
    config.http_listen = Some("127.0.0.1:0".to_owned());
    let node = TestNode::start(config).await;
    for (front_end, method) in ways(&front_ends(&node)) {
        let (later_rules, _) = rules(method)[2];
        let verdict = front_end.send(later_rules.request(method), None).await;
        assert_eq!(
            verdict,
            Err((Reason::NotMember, None)),
            "{method:?} by {}",
            front_end.name()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_reason_of_a_forwarded_write_reaches_its_client() {
    let nodes = cluster_with(4, |_, config| {
        config.siblings_soft = 1;
        config.siblings_hard = 2;
        memory()
    })
    .await;
    let put = async |node: &TestNode, value: String| {
        let mut request = Request::new("", "key", Write::put(value));
        request.quorum = Some(3);
        request.timeout = Some(TIMEOUT);
        request.mode = dynamokv::api::QuorumMode::Strict;
        node.running()
            .parts()
            .service()
            .send::<Response>(&Trusted, request)
            .await
    };
    for value in ["one", "two"] {
        put(&nodes[0], value.to_owned()).await.unwrap();
    }
    // One of the four is no owner.
    for node in &nodes {
        let failure = put(node, node.id()).await.unwrap_err();
        assert_eq!(
            (failure.reason, failure.limit),
            (Reason::TooManySiblings, Some(2))
        );
    }
}

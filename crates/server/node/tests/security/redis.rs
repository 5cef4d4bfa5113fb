//! Redis clients identify themselves by a token, at a node as at a gateway.

use dynamokv::rpc::pb::{CreateTokenRequest, RevokeTokenRequest};
use dynamokv_testkit::setting_changes;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::support::Redis;
use super::*;

async fn by_tls(certificates: &Certificates, address: &str) -> Redis<TlsStream<TcpStream>> {
    Redis::over(tls_stream(certificates, address).await)
}

pub(super) async fn tls_stream(certificates: &Certificates, address: &str) -> TlsStream<TcpStream> {
    let mut roots = rustls::RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(certificates.authority()).unwrap();
    roots.add(authority).unwrap();
    #[allow(deprecated)] // The one that the nodes have.
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
    let stream = TcpStream::connect(address).await.unwrap();
    let stream = connector.connect("localhost".try_into().unwrap(), stream);
    stream.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_has_its_roles_until_it_is_revoked() {
    let certificates = Certificates::new();
    let any = Some("127.0.0.1:0".to_owned());
    let local = ["localhost".to_owned()];
    let issue = |identity: &str| {
        let authority = Authority::open(certificates.0.path()).unwrap();
        let issued = authority.issue(&identity.parse().unwrap(), &local, lifetime(DAY));
        issued.unwrap().certificate
    };
    let databases = vec!["1=default".to_owned()];
    let node = single(issue("n1 node"), |config| {
        config.redis_listen = any.clone();
        config.redis_databases = databases.clone();
    })
    .await;
    let gateway = gateways::gateway_with(&certificates, vec![node.address().into()], |config| {
        config.redis_listen = any;
        config.redis_databases = databases;
        config.tls_cert = Some(issue("front gateway"));
    })
    .await;
    let mut admin = raw(&certificates.client("operator operate"), node.address()).admin();
    let allow = setting_changes(&[("keyspace/default", Some("update redis-siblings"))]);
    admin.change_settings(allow).await.unwrap();

    for address in [node.running().redis_address(), gateway.redis_address()] {
        let mut create = async |role: &str| {
            let request = CreateTokenRequest {
                name: "shop".to_owned(),
                roles: vec![role.to_owned()],
                valid_for_s: 3_600,
                ..Default::default()
            };
            admin
                .create_token(request)
                .await
                .unwrap()
                .into_inner()
                .token
        };
        let writer = create("write/redis/cart").await;
        let reader = create("read").await;
        let keeper = create("maintain").await;
        let neighbour = create("write/blog").await;
        let shopper = create("write/default/cart").await;
        let mut plain = Redis::connect(address).await;
        plain
            .check(
                &format!("AUTH {writer}; GET cart"),
                "-WRONGPASS…TLS; -NOAUTH…TLS",
            )
            .await;

        let mut redis = by_tls(&certificates, address.unwrap()).await;
        redis
            .check(
                "PING; HELLO 3; AUTH wrong",
                "-NOAUTH…; -NOAUTH…; -WRONGPASS…",
            )
            .await;
        let sent =
            format!("HELLO 2 AUTH default {writer}; SET cart 1; SET till 1; KEYS cart*; FLUSHDB");
        redis
            .check(&sent, "*14…; +OK; -NOPERM…; *1 $4 cart; -NOPERM…")
            .await;
        redis
            .check(
                "SELECT 0; SCRIPT FLUSH; CLIENT SETNAME till",
                "+OK; +OK; +OK",
            )
            .await;

        let scripts = "EVAL 'return 1' 0; EVALSHA 00 0; SCRIPT LOAD 'return 1'; SCRIPT FLUSH";
        let mut other = by_tls(&certificates, address.unwrap()).await;
        for token in [keeper, neighbour] {
            other.check(&format!("AUTH {token}"), "+OK").await;
            other.check(scripts, &["-NOPERM…"; 4].join("; ")).await;
        }
        let told = other.say("CLIENT LIST; INFO").await.concat();
        assert!(!told.contains("till") && !told.contains("db0"), "{told}");

        let sent = format!("AUTH {reader}; GET cart; INCR cart; MULTI; DEL cart; EXEC; GET cart");
        redis
            .check(&sent, "+OK; $1 1; -NOPERM…; +OK; +QUEUED; -NOPERM…; $1 1")
            .await;
        redis
            .check("SCRIPT EXISTS 00; SCRIPT FLUSH", "*1 :0; -NOPERM…")
            .await;

        // In a keyspace with siblings, these only read if they find nothing to change.
        let idle = "SELECT 1; TTL cart; EXPIRE cart 9; PERSIST cart";
        redis.check(idle, "+OK; :-2; -NOPERM…; -NOPERM…").await;
        other.check(&format!("AUTH {shopper}"), "+OK").await;
        other.check(idle, "+OK; :-2; :0; :0").await;

        let id = format!(
            "{:016x}",
            reader.parse::<dynamokv_client::Token>().unwrap().id()
        );
        admin.revoke_token(RevokeTokenRequest { id }).await.unwrap();
        redis.check("GET cart", "-NOAUTH…revoked").await;
        redis
            .check(
                &format!("{scripts}; INFO; CLIENT LIST"),
                &["-NOAUTH…"; 6].join("; "),
            )
            .await;
    }
}

//! Bad certificates and tokens: the caller and the log of the node both say what is wrong, and
//! neither contains a secret.

use std::fs;

use dynamokv::rpc::endpoint;
use dynamokv::rpc::operator::RESTORE_HEADER;
use dynamokv::rpc::pb::backups_client::BackupsClient;
use dynamokv::rpc::pb::workers_client::WorkersClient;
use dynamokv::rpc::pb::{
    CheckpointRequest, CreateTokenRequest, ListWorkersRequest, RevokeTokenRequest, StatusRequest,
};
use dynamokv_security::Token;
use rcgen::{CertificateParams, KeyPair};
use tonic::Request;

use super::support::process::{Machine, Process, command};
use super::support::{eventually, http};
use super::*;

/// Starts a node in a process of its own, whose log is in a file.
async fn start_logged(directory: &Path, more: &[&str]) -> Process {
    let flags = [&["--single", "--log=debug,h2=info,hyper=info"], more].concat();
    Machine::with_log(&directory.join("data"))
        .start(&flags)
        .await
}

async fn says(node: &Process, who: &str, reason: &str) {
    let what = format!("{who}: the log says {reason:?}");
    eventually(&what, async || node.log().contains(reason)).await;
}

/// A certificate that signed itself.
fn self_signed(certificates: &Certificates) -> ClientSecurity {
    let directory = certificates.0.path();
    let key = KeyPair::generate().unwrap();
    let path = directory.join("self.crt");
    let signed = CertificateParams::new(Vec::new())
        .unwrap()
        .self_signed(&key);
    let pem = signed.unwrap().pem();
    fs::write(&path, &pem).unwrap();
    fs::write(path.with_extension("key"), key.serialize_pem()).unwrap();
    trusting_too(&path, certificates, &pem)
}

/// The security of a client that trusts the cluster, and an authority that the cluster does not
/// trust.
fn trusting_too(certificate: &Path, ours: &Certificates, authority: &str) -> ClientSecurity {
    let both = certificate.with_file_name("both.crt");
    let own = fs::read_to_string(ours.authority()).unwrap();
    fs::write(&both, own + authority).unwrap();
    let files = Files::with_certificate(certificate, None, Some(both));
    let credentials = Credentials::load(files).unwrap();
    ClientSecurity::tls(Arc::new(credentials), TlsMode::Required)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn bad_certificates_are_refused_with_a_reason_on_both_sides() {
    let ours = Certificates::new();
    let foreign = Certificates::new();
    let directory = tempfile::tempdir().unwrap();
    let own = ours.issue("n1 node");
    let node = start_logged(directory.path(), &["--tls-cert", own.to_str().unwrap()]).await;
    let address = &node.address;
    let shop = ours.client("shop write");
    eventually("the node serves", async || {
        let client = connect(&shop, address).await;
        client.is_ok_and(|client| client.topology().nodes().len() == 1)
    })
    .await;

    let authority = fs::read_to_string(foreign.authority()).unwrap();
    let foreigner = trusting_too(&foreign.issue("shop write"), &ours, &authority);
    let prepare = async |short: &Path| {
        let late = try_with_certificate(short, TlsMode::Required)?;
        let resumed = try_with_certificate(short, TlsMode::Required)?;
        try_connect(&resumed, address).await?;
        Ok([late, resumed])
    };
    let [late, resumed] = ours.before_expiry("late write", prepare).await;
    eventually("the certificate expires", async || {
        late.credentials().unwrap().expires_in() == Some(Duration::ZERO)
    })
    .await;
    for (who, security, reason, logged) in [
        (
            "plain client",
            ClientSecurity::default(),
            "this port requires TLS",
            "this port requires TLS",
        ),
        (
            "client without identity",
            ours.nobody(),
            "no valid identity",
            "no valid identity",
        ),
        (
            "client of another cluster",
            foreign.client("shop write"),
            "certificate of the server: it was not signed by a trusted authority",
            "the client refused the handshake",
        ),
        (
            "foreign certificate",
            foreigner,
            "not signed by an authority that it trusts",
            "certificate of the client: it was not signed by a trusted authority",
        ),
        (
            "self-signed certificate",
            self_signed(&ours),
            "not signed by an authority that it trusts",
            "certificate of the client: it was not signed by a trusted authority",
        ),
        (
            "expired certificate",
            late,
            "the certificate has expired",
            "certificate of the client: it has expired",
        ),
        (
            "resumed session",
            resumed,
            "no valid identity",
            "no valid identity",
        ),
    ] {
        let before = node.log().len();
        let error = try_connect(&security, address)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(reason), "{who}: {error}");
        let what = format!("{who}: the log says {logged:?}");
        eventually(&what, async || node.log()[before..].contains(logged)).await;
    }
    let reader = connect(&ours.client("reader read"), address).await.unwrap();
    let reason = "reader does not have the role `write`";
    let error = reader.put("cart", "tea").await.unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
    says(&node, "wrong role", reason).await;

    let directory = tempfile::tempdir().unwrap();
    let plain = start_logged(directory.path(), &[]).await;
    let error = try_connect(&shop, &plain.address).await.unwrap_err();
    assert!(error.to_string().contains("does not use TLS"), "{error}");
    says(&plain, "client with TLS", "client uses TLS").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn bad_tokens_are_refused_with_a_reason_and_no_secret_is_shown() {
    let certificates = Certificates::new();
    let directory = tempfile::tempdir().unwrap();
    let own = certificates.issue("n1 node");
    // Metrics are read without TLS here.
    let settings = [
        "--tls-cert",
        own.to_str().unwrap(),
        "--tls-clients",
        "optional",
        "--admin-listen",
        "127.0.0.1:0",
    ];
    let node = start_logged(directory.path(), &settings).await;
    let operator = certificates.client("operator operate");
    let mut admin = raw(&operator, &node.address).admin();
    let mut create = async |valid_for_s| {
        let request = CreateTokenRequest {
            name: "shop".to_owned(),
            roles: vec!["write".to_owned()],
            valid_for_s,
            ..Default::default()
        };
        admin.create_token(request).await.unwrap().into_inner()
    };
    eventually("the node knows its cluster", async || {
        let status = raw(&operator, &node.address)
            .admin()
            .status(StatusRequest {})
            .await;
        status.is_ok_and(|status| status.into_inner().ready)
    })
    .await;
    let good = create(3_600).await;
    let short = create(1).await;
    let revoked = create(3_600).await;
    let id = revoked.id.clone();
    admin.revoke_token(RevokeTokenRequest { id }).await.unwrap();
    let other = Token::create(7).unwrap();

    let channel = certificates
        .nobody()
        .channel(&endpoint(&node.address).unwrap());
    let mut request = Request::new(ListWorkersRequest {});
    let header = format!("Bearer {}", revoked.token).parse().unwrap();
    request.metadata_mut().insert("authorization", header);
    let workers = WorkersClient::new(channel).list_workers(request).await;
    assert_eq!(workers.unwrap_err().code(), tonic::Code::Unauthenticated);
    let mut nobody = raw(&certificates.nobody(), &node.address).admin();
    let mut send = async |token: &str| {
        let mut request = Request::new(StatusRequest {});
        let header = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", header);
        let answer = nobody.status(request).await;
        answer.err().map(|status| status.message().to_owned())
    };
    assert_eq!(send(&good.token).await, None);
    eventually("the token expires", async || {
        send(&short.token).await.is_some()
    })
    .await;
    let mut shown = String::new();
    for (token, reason) in [
        (&good.token[..30], "the token is incomplete"),
        (&short.token, "the token has expired"),
        (&revoked.token, "the token was revoked"),
        (other.secret(), "the token belongs to another cluster"),
    ] {
        let error = send(token).await.unwrap();
        assert!(error.contains(reason), "{error}");
        says(&node, "token", reason).await;
        shown += &error;
    }

    for event in [
        format!(
            r#"subject="token/{}" change="create for 3600 s: shop write""#,
            good.id
        ),
        format!(
            r#"subject="token/{}" change="revoke" outcome="done""#,
            revoked.id
        ),
    ] {
        says(&node, "order", &event).await;
    }
    let log = node.log();
    let uses = log.lines().filter(|line| line.contains("was revoked"));
    let mut uses = uses.filter(|line| line.contains("dynamokv::audit"));
    assert!(
        uses.all(|line| line.contains(r#"identity="shop""#)),
        "{log}"
    );
    let admin_port = log.lines().rev().find_map(|line| {
        let (_, address) = line.split_once("listening for HTTP address=")?;
        Some(address.trim_matches('"').to_owned())
    });
    let admin_port = admin_port.unwrap();
    let long = "/a".repeat(30_000);
    let wrong = [("authorization", "Bearer x")];
    let answer = http::send(&admin_port, "GET", &long, &wrong, "").await;
    assert_eq!(answer.status, 401);
    says(&node, "long path", "... (60004 bytes)").await;
    assert!(!node.log().contains(&long[..1_000]));
    let (status, metrics) = http::get(&admin_port, "/metrics").await;
    assert_eq!(status, 200);
    assert!(metrics.contains("dynamokv_certificate_expires_seconds"));
    let printed = command(&[&settings[..], &["--print-config"]].concat());
    let printed = { printed }.output().await.unwrap();
    shown += &log;
    shown += &metrics;
    shown += &String::from_utf8(printed.stdout).unwrap();
    let process = format!("/proc/{}/cmdline", node.child.id().unwrap());
    // This file exists on Linux only.
    shown += &fs::read_to_string(process).unwrap_or_default();
    let key = fs::read_to_string(own.with_extension("key")).unwrap();
    let tokens = [&good.token, &short.token, &revoked.token];
    for secret in tokens
        .map(String::as_str)
        .into_iter()
        .chain(key.lines().nth(1))
    {
        assert!(!shown.contains(&secret[secret.len() - 20..]));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn the_keyspace_that_a_redis_client_creates_is_in_the_audit_log() {
    let directory = tempfile::tempdir().unwrap();
    let node = start_logged(directory.path(), &["--redis-listen", "127.0.0.1:0"]).await;
    says(&node, "start", "listening for Redis").await;
    let log = node.log();
    let line = log
        .lines()
        .find(|line| line.contains("listening for Redis"));
    let (_, address) = line.unwrap().split_once("address=").unwrap();
    let mut redis = super::support::Redis::connect(Some(address.trim_matches('"'))).await;
    redis.check("SET a 1", "+OK").await;
    let event = r#"subject="keyspace/redis" change="create linearizable" outcome="proposed""#;
    says(&node, "order", event).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn the_audit_log_says_who_restores_which_keyspace() {
    let certificates = Certificates::new();
    let own = certificates.issue("n1 node");
    let logged = start_logged(
        certificates.0.path(),
        &["--tls-cert", own.to_str().unwrap()],
    )
    .await;
    let channel = certificates
        .client("ada operate")
        .channel(&endpoint(&logged.address).unwrap());

    for (text, change) in [
        ("position", "restore started (merge)"),
        ("", "restore finished"),
    ] {
        let mut request = Request::new(CheckpointRequest {
            restore: 1,
            text: Some(text.to_owned()),
            keyspaces: vec!["blog".to_owned(), "carts".to_owned()],
        });
        request
            .metadata_mut()
            .insert(RESTORE_HEADER, "merge".parse().unwrap());
        // The event is written whatever the outcome is.
        let _ = BackupsClient::new(channel.clone())
            .checkpoint(request)
            .await;

        let is_event = |line: &str| {
            ["\"ada\"", "keyspace/carts", change]
                .iter()
                .all(|word| line.contains(word))
        };
        eventually(change, async || logged.log().lines().any(is_event)).await;
    }
}

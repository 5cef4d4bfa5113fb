//! What the console refuses is in the audit log.

use dynamokv::rpc::pb::CreateTokenRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::redis::tls_stream;
use super::support::process::Machine;
use super::support::reserved_address;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn each_refusal_of_the_console_has_an_audit_event() {
    let certificates = Certificates::new();
    let authority = Authority::open(certificates.0.path()).unwrap();
    let hosts = ["localhost".to_owned()];
    let issued = authority.issue(&"n1 node".parse().unwrap(), &hosts, lifetime(DAY));
    let certificate = format!("--tls-cert={}", issued.unwrap().certificate.display());
    let console = reserved_address();
    let flags = [
        "--single",
        "--log=info",
        &certificate,
        "--console-listen",
        &console,
    ];
    let machine = Machine::with_log(&certificates.0.path().join("data"));
    let node = machine.start(&flags).await;

    let operator = raw(&certificates.client("operator operate"), &node.address);
    let request = CreateTokenRequest {
        name: "viewer".to_owned(),
        roles: vec!["read".to_owned()],
        valid_for_s: 3_600,
        ..Default::default()
    };
    let create = async || operator.admin().create_token(request.clone()).await;
    eventually("the node takes orders", async || create().await.is_ok()).await;
    let token = create().await.unwrap().into_inner().token;

    for (host, outcome) in [
        ("localhost", "viewer does not have the role `maintain`"),
        ("other.example", "this name is not in `allowed-hosts`"),
    ] {
        let request = format!(
            "POST /api/cancel HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n\
             x-dynamokv-console: 1\r\ncontent-type: application/json\r\ncontent-length: 17\r\n\r\n\
             {{\"dry_run\":false}}"
        );
        let mut stream = tls_stream(&certificates, &console).await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 403");

        let parts = ["dynamokv::audit", "POST /api/cancel", outcome];
        let is_event = |line: &str| parts.iter().all(|part| line.contains(part));
        eventually(outcome, async || node.log().lines().any(is_event)).await;
    }
}

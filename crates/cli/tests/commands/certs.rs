//! Certificates as an operator makes them.

use dynamokv_security::{CertificateInfo, Credentials, Files};

use crate::program::{Dynamokv, exit};

#[tokio::test]
async fn certificates_are_made_by_two_commands_and_can_be_used() {
    let folder = tempfile::tempdir().unwrap();
    let certs = folder.path().join("certs");
    let dir = certs.to_str().unwrap();
    let shell = Dynamokv::through([]);
    let first = shell.run(&["certs", "node", "n1", "--dir", dir]).await;
    assert_eq!(exit(&first), 1, "there is no authority yet: {first:?}");

    shell.text(&["certs", "create", "--dir", dir]).await;
    shell
        .text(&["certs", "node", "n1", "n2", "--dir", dir])
        .await;
    let client = [
        "certs",
        "client",
        "shop",
        "--role",
        "write",
        "--keyspace",
        "carts",
        "--dir",
        dir,
    ];
    let issued = shell.json(&client).await;
    assert_eq!(issued["issued"][0]["roles"][0], "write/carts");
    for (name, identity) in [
        ("admin", "admin write operate"),
        ("n1", "n1 node"),
        ("n2", "n2 node"),
        ("shop", "shop write/carts"),
    ] {
        let certificate = certs.join(format!("{name}.crt"));
        let loaded = Credentials::load(Files::with_certificate(certificate, None, None)).unwrap();
        assert_eq!(loaded.identity().unwrap().to_string(), identity);
    }

    let gateway = [
        "certs", "client", "gw", "--role", "gateway", "--host", "kv.test", "--dir", dir,
    ];
    shell.json(&gateway).await;
    let pem = std::fs::read_to_string(certs.join("gw.crt")).unwrap();
    let encoded: String = pem
        .lines()
        .skip(1)
        .take_while(|line| !line.starts_with('-'))
        .collect();
    let der = base64::Engine::decode(&base64::prelude::BASE64_STANDARD, encoded).unwrap();
    assert!(der.windows(7).any(|bytes| bytes == b"kv.test"));

    let serial = |name| CertificateInfo::read(&certs.join(name)).unwrap().serial;
    assert_eq!(issued["issued"][0]["serial"], serial("shop.crt"));
    let before = serial("n1.crt");
    for taken in [
        &["certs", "client", "n1", "--role", "read", "--dir", dir][..],
        &["certs", "node", "n1", "shop", "--dir", dir],
    ] {
        let refused = shell.run(taken).await;
        assert_eq!(exit(&refused), 1, "{taken:?}: {refused:?}");
    }
    let listed = shell.text(&["certs", "list", "--dir", dir]).await;
    assert!(listed.contains(&before), "{listed}");

    let renewed = shell.run(&["certs", "node", "n1", "--dir", dir]).await;
    let notes = String::from_utf8(renewed.stderr).unwrap();
    assert!(notes.contains(&format!("certs deny {before}")), "{notes}");
    assert!(notes.contains("--host names are not carried"), "{notes}");
    assert_ne!(serial("n1.crt"), before, "a node's certificate is renewed");

    let again = shell.run(&["certs", "create", "--dir", dir]).await;
    assert_eq!(exit(&again), 1, "an authority is never replaced: {again:?}");
    for wrong in [
        &["certs", "node", "two names", "--dir", dir][..],
        &[
            "certs",
            "client",
            "ops",
            "--role",
            "operate",
            "--keyspace",
            "carts",
            "--dir",
            dir,
        ],
        &["certs", "client", "shop", "--role", "admin", "--dir", dir],
        &[
            "certs", "client", "app", "--role", "read", "--host", "a.test", "--dir", dir,
        ],
        &[
            "certs",
            "client",
            "shop",
            "--role",
            "operate",
            "--expires",
            "soon",
            "--dir",
            dir,
        ],
    ] {
        let refused = shell.run(wrong).await;
        assert_eq!(exit(&refused), 2, "{wrong:?}: {refused:?}");
    }
}

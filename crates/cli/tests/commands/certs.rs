//! Certificates as an operator makes them.

use dynamokv_security::issue_options::IssueOptions;
use dynamokv_security::{CertificateInfo, Credentials, Files};

use crate::keyspaces::stderr;
use crate::program::{Dynamokv, exit};

#[tokio::test]
async fn certificates_are_made_by_two_commands_and_can_be_used() {
    let directory = tempfile::tempdir().unwrap();
    let certs = directory.path().join("certs");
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

#[tokio::test]
async fn a_renewal_keeps_hosts_and_roles_and_a_change_of_them_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().to_str().unwrap();
    let shell = Dynamokv::through([]);
    let certs =
        async |line: &str, code| stderr(&shell, &format!("certs {line} --dir {dir}"), code).await;
    let path = |name: &str| directory.path().join(format!("{name}.crt"));
    let options_of = |name| IssueOptions::read(&path(name)).unwrap();
    let serial = |name| CertificateInfo::read(&path(name)).unwrap().serial;

    certs("create", 0).await;
    certs("node n1 --host 10.0.0.1 --host kv.test --expires 9d", 0).await;
    certs("client app --role read --keyspace carts --prefix eu/", 0).await;
    let hosts = ["n1", "localhost", "127.0.0.1", "::1", "10.0.0.1", "kv.test"];
    let first = serial("n1");

    std::fs::copy(path("app"), path("copy")).unwrap();
    for wrong in ["missing", "ca", "copy"] {
        certs(&format!("renew n1 {wrong}"), 1).await;
        assert_eq!(serial("n1"), first);
    }

    let said = certs("renew n1 app admin", 0).await;
    assert!(!said.contains("warning"), "{said}");
    assert_eq!(options_of("n1").hosts, hosts);
    assert_eq!(options_of("n1").valid_for.as_secs(), 9 * 86_400);
    assert_eq!(
        options_of("app").identity.to_string(),
        "app read/carts/eu%2F"
    );
    assert_eq!(
        options_of("admin").identity.to_string(),
        "admin write operate"
    );

    let listed = shell.json(&["certs", "list", "--dir", dir]).await;
    assert!(listed["previous"].to_string().contains(&first), "{listed}");
    assert!(!listed["certificates"].to_string().contains(&first));

    certs("node n1", 0).await;
    assert_eq!(options_of("n1").hosts, hosts);

    for (line, warning) in [
        ("node n1 --host kv.test", "lost the host 10.0.0.1"),
        ("client app --role read", "eu%2F` to `app read`"),
        ("renew n1 --expires 3650d", "the CA expires"),
    ] {
        let said = certs(line, 0).await;
        assert!(said.contains(warning), "{line}: {said}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_renewal_keeps_owner_group_and_mode() {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().to_str().unwrap();
    let shell = Dynamokv::through([]);
    let certs = async |line: &str| stderr(&shell, &format!("certs {line} --dir {dir}"), 0).await;
    let path = |name: &str| directory.path().join(name);
    let access = |name: &str| {
        let file = fs::metadata(path(name)).unwrap();
        format!("{}:{} {:o}", file.uid(), file.gid(), file.mode())
    };

    certs("create").await;
    certs("node n1").await;
    for (name, mode) in [("n1.key", 0o440), ("n1.crt", 0o664)] {
        // Only root can give a file away.
        let _ = chown(path(name), Some(4_321), Some(8_765));
        fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
    }
    let wanted = ["n1.key", "n1.crt"].map(access);

    for line in ["renew n1", "node n1 n2"] {
        let key = fs::read(path("n1.key")).unwrap();
        certs(line).await;
        assert_ne!(fs::read(path("n1.key")).unwrap(), key, "{line}");
        assert_eq!(["n1.key", "n1.crt"].map(access), wanted, "{line}");
    }
    assert_eq!(access("n2.key"), access("ca.key"), "a new key is private");
}

//! Certificates and tokens as an operator makes and uses them.

use std::path::Path;
use std::time::Duration;

use dynamokv_gateway::Gateway;

use crate::program::{Dynamokv, exit, single};
use crate::support::{TestNode, config, eventually, far_link, gateway_config};

#[tokio::test(flavor = "multi_thread")]
async fn two_commands_secure_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let certs = path("certs");
    let anywhere = Dynamokv::through(["127.0.0.1:1"]);
    anywhere.text(&["certs", "create", "--dir", &certs]).await;
    anywhere
        .text(&["certs", "node", "n1", "n2", "--dir", &certs])
        .await;
    let again = anywhere.run(&["certs", "create", "--dir", &certs]).await;
    assert_eq!(exit(&again), 1, "an authority is never replaced: {again:?}");

    let mut config = config("n1");
    config.single = true;
    config.tls_cert = Some(Path::new(&certs).join("n1.crt"));
    let mut node = TestNode::start(config).await;
    let shell = Dynamokv::through([node.address()]);
    let refused = shell.run(&["put", "cart", "tea"]).await;
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(said.contains("requires TLS"), "{said}");

    let admin = path("certs/admin.crt");
    eventually("the node serves", async || {
        exit(
            &shell
                .run(&["put", "cart", "tea", "--tls-cert", &admin])
                .await,
        ) == 0
    })
    .await;
    let shown = shell.json(&["certs", "show", "--tls-cert", &admin]).await;
    assert_eq!(shown["nodes"][0]["identity"], "n1 node");

    // A token in a file, as an application has it.
    let create = [
        "token",
        "create",
        "shop",
        "--role",
        "read",
        "--tls-cert",
        &admin,
    ];
    let token = shell.text(&create).await;
    std::fs::write(path("shop.token"), token).unwrap();
    let authority = path("certs/ca.crt");
    let file = path("shop.token");
    let as_shop = ["--tls-ca", &authority, "--token", &file];
    let read = shell.text(&[&["get", "cart"], &as_shop[..]].concat()).await;
    assert_eq!(read, "tea\n");
    let denied = shell
        .run(&[&["put", "cart", "milk"], &as_shop[..]].concat())
        .await;
    assert_eq!(exit(&denied), 6, "{denied:?}");
    let revoked = shell
        .json(&["token", "revoke", "shop", "--tls-cert", &admin])
        .await;
    assert_eq!(revoked["tokens"][0]["revoked"], true);
    let again = shell
        .json(&["token", "revoke", "shop", "--tls-cert", &admin])
        .await;
    assert_eq!(again["tokens"][0]["id"], revoked["tokens"][0]["id"]);
    let denied = shell.run(&[&["get", "cart"], &as_shop[..]].concat()).await;
    assert_ne!(exit(&denied), 0, "{denied:?}");

    // A lost certificate, denied over a restart and then allowed again.
    let issued = anywhere
        .json(&["certs", "client", "lost", "--role", "read", "--dir", &certs])
        .await;
    let serial = issued["issued"][0]["serial"].as_str().unwrap();
    let lost = path("certs/lost.crt");
    let reads = async || exit(&shell.run(&["get", "cart", "--tls-cert", &lost]).await) == 0;
    assert!(reads().await);
    let listed = anywhere.json(&["certs", "list", "--dir", &certs]).await;
    let own = listed["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .find(|of| of["certificate"] == admin.as_str());
    let own = own.unwrap()["serial"].as_str().unwrap();
    assert_eq!(
        exit(
            &shell
                .run(&["certs", "deny", own, "--tls-cert", &admin])
                .await
        ),
        6
    );
    shell
        .text(&["certs", "deny", serial, "--tls-cert", &admin])
        .await;
    assert!(!reads().await);
    node.stop().await;
    node.restart().await.unwrap();
    assert!(!reads().await);
    shell
        .text(&["certs", "allow", serial, "--tls-cert", &admin])
        .await;
    assert!(reads().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_reach_a_far_node_and_check_the_health_of_a_gateway() {
    let directory = tempfile::tempdir().unwrap();
    let certs = directory.path().to_str().unwrap();
    let anywhere = Dynamokv::through(["127.0.0.1:1"]);
    for make in [
        "certs create",
        "certs node n1",
        "certs client gateway --role gateway --role write",
    ] {
        let args: Vec<_> = make.split(' ').chain(["--dir", certs]).collect();
        anywhere.text(&args).await;
    }
    let mut config = config("n1");
    config.single = true;
    config.tls_cert = Some(directory.path().join("n1.crt"));
    let node = TestNode::start(config).await;
    let mut config = gateway_config([node.address()]);
    config.tls_cert = Some(directory.path().join("gateway.crt"));
    let gateway = Gateway::start(config).await.unwrap();

    let far = far_link(node.address(), Duration::from_millis(400)).await;
    let health_check = "keys --limit 1 --wait-ms 2000";
    for (address, certificate, args) in [
        (far.as_str(), "admin.crt", "put cart tea"),
        (far.as_str(), "admin.crt", "members"),
        (gateway.grpc_address().unwrap(), "gateway.crt", health_check),
    ] {
        let shell = Dynamokv::through([address]);
        eventually(args, async || {
            let mut command = shell.command(&args.split(' ').collect::<Vec<_>>());
            command.env_remove("DYNAMOKV_WAIT_MS");
            command.env("DYNAMOKV_TLS_CERT", directory.path().join(certificate));
            exit(&command.output().await.unwrap()) == 0
        })
        .await;
    }
}

#[tokio::test]
async fn a_token_is_refused_where_others_can_see_it() {
    use std::os::unix::fs::PermissionsExt;
    let shell = Dynamokv::through(["127.0.0.1:1"]);
    let token = "dkv_c2VjcmV0";
    let refused = shell.run(&["get", "cart", "--token", token]).await;
    assert_eq!(exit(&refused), 2, "{refused:?}");

    let directory = tempfile::tempdir().unwrap();
    let profile = directory.path().join("profile.toml");
    let with_profile = async |text: &str, mode| {
        std::fs::write(&profile, text).unwrap();
        std::fs::set_permissions(&profile, std::fs::Permissions::from_mode(mode)).unwrap();
        let mut command = shell.command(&["get", "cart"]);
        command.env("DYNAMOKV_PROFILE", &profile);
        command.output().await.unwrap()
    };
    let quoted = format!("token = \"{token}\"");
    for (text, mode, reason) in [
        (quoted.clone(), 0o644, "chmod 600"),
        (format!("token = {token}"), 0o600, "profile.toml"),
        (quoted, 0o600, "the token is incomplete"),
        (
            "token = \"shop.token\"".to_owned(),
            0o644,
            "the file with the token",
        ),
    ] {
        let refused = with_profile(&text, mode).await;
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(exit(&refused), 2, "{said}");
        assert!(said.contains(reason) && !said.contains(token), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_leaves_the_machine_in_plain_text_only_on_request() {
    let node = single().await;
    let token = dynamokv_security::Token::create(7).unwrap();
    // No loopback address, but it reaches the node all the same.
    let beyond = node.address().replace("127.0.0.1", "0.0.0.0");
    for (address, args, code) in [
        (node.address(), &["keys"][..], 0),
        (&beyond, &["keys"], 2),
        (&beyond, &["members"], 2),
        (&beyond, &["keys", "--tls", "off"], 0),
    ] {
        let mut command = Dynamokv::through([address]).command(args);
        let output = command.env("DYNAMOKV_TOKEN", token.secret()).output().await;
        let output = output.unwrap();
        let is_refused = String::from_utf8_lossy(&output.stderr).contains("in plain text");
        assert_eq!((exit(&output), is_refused), (code, code == 2), "{output:?}");
    }
}

#[tokio::test]
async fn the_check_of_settings_refuses_an_open_port() {
    let shell = Dynamokv::through([]);
    for line in [
        "serve --single --listen 0.0.0.0:7070 --print-config",
        "gateway --seeds 127.0.0.1:1 --http-listen 0.0.0.0:8080 --print-config",
    ] {
        let mut words = Vec::from_iter(line.split(' '));
        assert_eq!(exit(&shell.run(&words).await), 2, "{line}");
        words.push("--insecure");
        shell.text(&words).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_secures_a_cluster_and_is_never_shown() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let file = path("secret");
    let anywhere = Dynamokv::through(["127.0.0.1:1"]);
    anywhere.text(&["secret", "create", &file]).await;
    assert_eq!(exit(&anywhere.run(&["secret", "create", &file]).await), 1);
    let secret = std::fs::read_to_string(&file).unwrap().trim().to_owned();

    let mut config = config("n1");
    config.single = true;
    config.secret_file = Some(file.clone().into());
    let node = TestNode::start(config).await;
    let shell = Dynamokv::through([node.address()]);
    let as_admin = async |line: &str| {
        let words = line.split(' ').chain(["--secret-file", &file]);
        shell.text(&Vec::from_iter(words)).await
    };

    as_admin("put cart tea").await;
    std::fs::write(path("ca.crt"), as_admin("secret ca").await).unwrap();
    let token = as_admin("token create shop --role read").await;
    std::fs::write(path("token"), token).unwrap();
    let (authority, token) = (path("ca.crt"), path("token"));
    let get = ["get", "cart", "--tls-ca", &authority, "--token", &token];
    assert_eq!(shell.text(&get).await.trim(), "tea");

    let settings = path("node.toml");
    std::fs::write(&settings, format!("secret = ['{secret}', 5]")).unwrap();
    for (args, code) in [
        (&["serve", "--print-config"][..], 0),
        (&["serve", "--help"], 0),
        (&["status", "--help"], 0),
        (&["serve", "--config", &settings], 2),
        (&["serve", "--secret", &secret], 2),
        (&["status", "--secret", &secret], 2),
        (&["status", "--secret-file", &secret], 2),
    ] {
        let mut command = shell.command(args);
        let output = command.env("DYNAMOKV_SECRET", &secret).output().await;
        let output = output.unwrap();
        assert_eq!(exit(&output), code, "{output:?}");
        assert!(!format!("{output:?}").contains(&secret), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_variable_chooses_no_other_cluster_or_credential() {
    let node = single().await;
    for name in ["NODES", "PROFILE", "TOKEN", "SECRET", "TLS_CERT"] {
        let mut command = Dynamokv::through([node.address()]).command(&["keys"]);
        let output = command.env(format!("DYNAMOKV_{name}"), "").output().await;
        let output = output.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            exit(&output) == 2 && said.contains("is empty"),
            "{output:?}"
        );
    }
}

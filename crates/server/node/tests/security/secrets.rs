//! Clusters that share a secret, and ports that would be open without one.

use std::sync::Arc;

use dynamokv::{EngineKind, Node, NodeConfig, Secret};
use dynamokv_client::{ClientSecurity, TlsMode, Token};
use dynamokv_gateway::Gateway;
use dynamokv_security::Secrets;
use dynamokv_testkit::{TestNode, config, eventually, gateway_config, start_gateway};

use super::{connect, members, try_connect};

fn holder_of(secret: &Secret) -> ClientSecurity {
    let secrets = Secrets::Given(vec![secret.clone()]);
    let credentials = secrets.credentials("admin write".parse().unwrap(), Vec::new());
    ClientSecurity::tls(Arc::new(credentials.unwrap()), TlsMode::Required)
}

async fn pair(change: impl Fn(&mut NodeConfig)) -> Vec<TestNode> {
    let mut nodes: Vec<TestNode> = Vec::new();
    for name in ["n1", "n2"] {
        let mut config = config(name);
        config.bootstrap = nodes.is_empty();
        config.seeds = Vec::from_iter(nodes.first().map(|it| it.address().to_owned()));
        change(&mut config);
        nodes.push(TestNode::start(config).await);
    }
    eventually("both are members", async || members(&nodes[0]) == 2).await;
    nodes
}

/// Restarts the nodes one by one. After each, a write must reach both.
async fn roll_out(nodes: &mut [TestNode], change: impl Fn(&mut NodeConfig)) {
    for node in nodes {
        node.stop().await;
        change(&mut node.config);
        node.restart().await.unwrap();

        let client = node.running().client();
        eventually("both take a write", async || {
            client.put("k", "v").await.is_ok()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_holders_of_the_secret_are_served() {
    let [secret, other] = [(); 2].map(|()| Secret::create().unwrap());
    let nodes = pair(|config| config.secret = vec![secret.clone()]).await;
    let mut settings = gateway_config([nodes[0].address()]);
    settings.secret = vec![secret.clone()];
    let gateway = start_gateway(settings.clone()).await;

    for address in [nodes[1].address(), gateway.grpc_address().unwrap()] {
        let client = connect(&holder_of(&secret), address).await.unwrap();
        client.put("k", "v").await.unwrap();
        for stranger in [ClientSecurity::default(), holder_of(&other)] {
            assert!(try_connect(&stranger, address).await.is_err());
        }
    }

    let shown = format!("{:?} {settings:?}", nodes[0].config);
    assert!(!shown.contains(secret.expose()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_cluster_adopts_a_secret_and_changes_it_node_by_node() {
    let [old, new] = [(); 2].map(|()| Secret::create().unwrap());
    let mut nodes = pair(|_| {}).await;

    let optional = Some(TlsMode::Optional);
    for (secrets, modes) in [
        (&[&old][..], (optional, optional)),
        (&[&old], (None, optional)),
        (&[&old, &new], (None, None)),
        (&[&new, &old], (None, None)),
        (&[&new], (None, None)),
    ] {
        roll_out(&mut nodes, |config| {
            config.secret = secrets.iter().copied().cloned().collect();
            (config.tls_nodes, config.tls_clients) = modes;
        })
        .await;
    }

    let address = nodes[0].address();
    assert!(try_connect(&holder_of(&old), address).await.is_err());
    connect(&holder_of(&new), address).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_port_is_refused_before_the_data_is_touched() {
    let root = tempfile::tempdir().unwrap();
    let beyond = "192.0.2.1:7070";
    for port in ["", "http-", "admin-", "console-", "redis-"] {
        let settings = format!("single = true\n{port}listen = '{beyond}'");
        let mut config = NodeConfig::from_toml(&settings).unwrap();
        config.engine = EngineKind::Log;
        config.data_dir = root.path().join("data");

        let refusal = Node::builder(config).start().await.err().unwrap();
        let said = refusal.to_string();
        assert!(said.contains(&format!("`{port}listen`")), "{said}");
        assert!(said.contains("`secret`") && said.contains("`insecure = true`"));
        assert!(!root.path().join("data").exists());
    }

    let mut settings = gateway_config(["127.0.0.1:1"]);
    settings.redis_listen = Some(beyond.to_owned());
    let refusal = Gateway::start(settings).await.err().unwrap().to_string();
    assert!(refusal.contains("`insecure = true`"), "{refusal}");
}

#[test]
fn only_an_explicit_choice_opens_a_port() {
    let secret = format!("secret = '{}'", Secret::create().unwrap().expose());
    let optional = "tls-nodes = 'optional'\ntls-clients = 'optional'";
    for (lines, starts) in [
        ("insecure = true".to_owned(), true),
        ("tls-nodes = 'off'\ntls-clients = 'off'".to_owned(), true),
        ("tls-clients = 'off'".to_owned(), false),
        (secret.clone(), true),
        (format!("{secret}\ninsecure = true"), false),
        (format!("{secret}\ninsecure = true\n{optional}"), true),
        ("secret = 'hunter2'".to_owned(), false),
    ] {
        let config = NodeConfig::from_toml(&format!("listen = '192.0.2.1:7070'\n{lines}"));
        let is_loaded = config.is_ok_and(|config| config.security().load().is_ok());
        assert_eq!(is_loaded, starts, "{lines}");
    }
}

#[test]
fn a_token_leaves_the_machine_in_plain_text_only_on_request() {
    let token = Token::create(7).unwrap();
    let by_default = ClientSecurity::default().with_token(token.clone());
    let on_request = ClientSecurity::plain_text().with_token(token);

    assert!(by_default.check_token_for("192.0.2.1:7070").is_err());
    assert!(by_default.check_token_for("127.0.0.1:7070").is_ok());
    assert!(on_request.check_token_for("192.0.2.1:7070").is_ok());
}

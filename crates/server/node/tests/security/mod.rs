//! Certificates, tokens and roles on real nodes.

mod changes;
mod console;
mod endings;
mod far;
mod gate;
mod gateways;
mod maintenance;
mod redis;
mod refusals;
mod secrets;
mod strangers;
mod tokens;
mod unusable;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use dynamokv::NodeConfig;
use dynamokv::rpc::endpoint;
use dynamokv_client::{ClientConfig, ClientSecurity, Credentials, Files, TlsMode};
use dynamokv_security::{Authority, Lifetime};
use dynamokv_testkit as support;
use support::{Client, TIMEOUT, TestNode, config, eventually};
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(24 * 3_600);

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// An authority and its certificates.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Authority::create(directory.path(), lifetime(10 * DAY)).unwrap();
        Self(directory)
    }

    fn issue(&self, identity: &str) -> PathBuf {
        self.issue_for(identity, DAY)
    }

    fn issue_for(&self, identity: &str, valid_for: Duration) -> PathBuf {
        let authority = Authority::open(self.0.path()).unwrap();
        let identity = identity.parse().unwrap();
        let issued = authority.issue(&identity, &[], lifetime(valid_for));
        issued.unwrap().certificate
    }

    /// Runs `prepare` with a certificate that expires within 5 s, so that no connection is retired
    /// first. Only a preparation that has outlasted its certificate may fail, and gets a new one.
    async fn before_expiry<T>(
        &self,
        identity: &str,
        prepare: impl AsyncFn(&Path) -> Fallible<T>,
    ) -> T {
        let valid_for = Duration::from_secs(5);
        let began = Instant::now();
        loop {
            // The end of a certificate is rounded down to a second.
            let end = SystemTime::now() + valid_for - Duration::from_secs(1);
            match prepare(&self.issue_for(identity, valid_for)).await {
                Ok(prepared) => return prepared,
                Err(error) => assert!(
                    SystemTime::now() >= end && began.elapsed() < TIMEOUT,
                    "{error}"
                ),
            }
        }
    }

    fn authority(&self) -> PathBuf {
        self.0.path().join("ca.crt")
    }

    /// The security of a client with a new certificate.
    fn client(&self, identity: &str) -> ClientSecurity {
        with_certificate(&self.issue(identity), TlsMode::Required)
    }

    /// The security of a client without a certificate.
    fn nobody(&self) -> ClientSecurity {
        let credentials = Credentials::load(Files::trusting(self.authority())).unwrap();
        ClientSecurity::tls(Arc::new(credentials), TlsMode::Required)
    }
}

fn lifetime(valid_for: Duration) -> Lifetime {
    Lifetime {
        now: SystemTime::now(),
        valid_for,
    }
}

fn with_certificate(path: &Path, mode: TlsMode) -> ClientSecurity {
    try_with_certificate(path, mode).unwrap()
}

fn try_with_certificate(path: &Path, mode: TlsMode) -> Fallible<ClientSecurity> {
    let files = Files::with_certificate(path, None, None);
    Ok(ClientSecurity::tls(
        Arc::new(Credentials::load(files)?),
        mode,
    ))
}

/// A client of one node that sends only what it is told to.
fn raw(security: &ClientSecurity, address: &str) -> Client {
    Client::over(security.channel(&endpoint(address).unwrap()))
}

/// Returns the settings of a client that waits for a slow machine.
fn patient_client() -> ClientConfig {
    ClientConfig {
        timeout: TIMEOUT,
        attempt_timeout: TIMEOUT / 2,
        connect_timeout: TIMEOUT / 4,
        ..ClientConfig::default()
    }
}

async fn connect(
    security: &ClientSecurity,
    address: &str,
) -> dynamokv_client::Result<dynamokv_client::Client> {
    dynamokv_client::Client::connect_secured(security.clone(), patient_client(), [address]).await
}

/// Connects where a refusal is likely. Each attempt is patient, but none begins after 2 s.
async fn try_connect(
    security: &ClientSecurity,
    address: &str,
) -> dynamokv_client::Result<dynamokv_client::Client> {
    let config = ClientConfig {
        timeout: Duration::from_secs(2),
        ..patient_client()
    };
    dynamokv_client::Client::connect_secured(security.clone(), config, [address]).await
}

/// Starts three nodes that require certificates.
async fn cluster(certificates: &Certificates) -> Vec<TestNode> {
    cluster_for(certificates, DAY, |_| {}).await
}

async fn cluster_for(
    certificates: &Certificates,
    valid_for: Duration,
    change: impl Fn(&mut NodeConfig),
) -> Vec<TestNode> {
    let mut nodes: Vec<TestNode> = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let mut config = config(name);
        config.tls_cert = Some(certificates.issue_for(&format!("{name} node"), valid_for));
        match nodes.first() {
            None => config.bootstrap = true,
            Some(first) => config.seeds = vec![first.address().to_owned()],
        }
        change(&mut config);
        nodes.push(TestNode::start(config).await);
    }
    for node in &nodes {
        eventually("all are members", async || members(node) == 3).await;
        assert!(node.running().wait_until_stable(TIMEOUT).await);
    }
    nodes
}

/// Starts a node that is a cluster by itself, with all ports.
async fn single(certificate: PathBuf, change: impl FnOnce(&mut NodeConfig)) -> TestNode {
    let mut config = config("n1");
    config.single = true;
    config.tls_cert = Some(certificate);
    config.http_listen = Some("127.0.0.1:0".to_owned());
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    change(&mut config);
    let node = TestNode::start(config).await;
    assert!(node.running().wait_until_stable(TIMEOUT).await);
    node
}

async fn create_carts(node: &TestNode) {
    let settings = dynamokv::api::KeyspaceSettings::default();
    let created = node
        .running()
        .create_keyspace("carts", settings, Duration::from_secs(60));
    created.await.unwrap();
}

fn members(node: &TestNode) -> usize {
    node.running().parts().view().current.members().len()
}

//! Clusters that change their certificates, or begin to use TLS, while clients read and write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use dynamokv::rpc::pb::StatusRequest;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::support::process::{Process, three};
use super::support::{by_tier, eventually, gossip_slowly, holds_within};
use super::*;

/// Clients that read and write until they are stopped.
struct Load {
    stop: Arc<AtomicBool>,
    requests: Arc<AtomicU64>,
    tasks: JoinSet<Vec<String>>,
}

impl Load {
    async fn start(security: &ClientSecurity, addresses: Vec<String>) -> Self {
        let client =
            dynamokv_client::Client::connect_secured(security.clone(), patient_client(), addresses);
        let client = client.await.unwrap();
        let stop = Arc::<AtomicBool>::default();
        let requests = Arc::<AtomicU64>::default();
        let pause = Duration::from_millis(by_tier(50, 2));
        let work = |worker: u64| {
            let client = client.clone();
            let stop = stop.clone();
            let requests = requests.clone();
            async move {
                let mut failures = Vec::new();
                while !stop.load(Relaxed) {
                    let key = format!("{worker}-{}", requests.fetch_add(1, Relaxed) % 50);
                    let put = client.put(key.clone(), "value").await;
                    let got = client.get(key).await;
                    failures.extend(
                        [put.err(), got.err()]
                            .into_iter()
                            .flatten()
                            .map(|e| e.to_string()),
                    );
                    tokio::time::sleep(pause).await;
                }
                failures
            }
        };
        let tasks = (0..4).map(work).collect();
        Self {
            stop,
            requests,
            tasks,
        }
    }

    /// Waits for requests that begin from now on.
    async fn go_on(&self) {
        let before = self.requests.load(Relaxed);
        eventually("clients go on", async || {
            self.requests.load(Relaxed) > before + 20
        })
        .await;
    }

    async fn finish(self) {
        self.stop.store(true, Relaxed);
        assert_eq!(self.tasks.join_all().await.concat(), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_certificates_are_used_without_a_restart_and_no_request_fails() {
    let certificates = Certificates::new();
    let nodes = cluster(&certificates).await;
    let addresses = nodes.iter().map(|node| node.address().to_owned()).collect();
    let load = Load::start(&certificates.client("shop write"), addresses).await;
    let operator = certificates.client("operator operate");
    for change in 1..=by_tier(2, 10_u32) {
        let valid_for = DAY + change * Duration::from_secs(3_600);
        for name in ["n1", "n2", "n3"] {
            certificates.issue_for(&format!("{name} node"), valid_for);
        }
        let in_use = holds_within(TIMEOUT, async || {
            let mut admin = raw(&operator, nodes[0].address()).admin();
            let status = admin.status(StatusRequest {}).await.unwrap().into_inner();
            let left = status.certificate.unwrap().expires_in_s;
            left + 1_800 > valid_for.as_secs()
        });
        assert!(in_use.await, "certificate {change} is not in use");
        load.go_on().await;
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_change_to_renewed_certificates_and_no_request_fails() {
    // Connections are retired 5 s before their certificates expire. The end of a certificate is
    // rounded down to a second, and its successor takes up to another one to be loaded.
    const MARGIN: Duration = Duration::from_secs(7);

    // No test can set the clock of certificates, so a busy machine begins again with more time.
    for seconds in [5, 12, 48] {
        let time = Duration::from_secs(seconds);
        let certificates = Certificates::new();
        let renewal = renew_under_load(&certificates, time + MARGIN);
        let Ok((_nodes, load, end)) = timeout(time, renewal).await else {
            continue;
        };

        eventually("the first ones expire", async || SystemTime::now() > end).await;
        load.go_on().await;
        return load.finish().await;
    }
    panic!("the certificates were never renewed in time");
}

/// Starts nodes and a load with short certificates, and renews these. Returns when they expire.
async fn renew_under_load(
    certificates: &Certificates,
    short: Duration,
) -> (Vec<TestNode>, Load, SystemTime) {
    let nodes = cluster_for(certificates, short, gossip_slowly).await;
    let addresses = nodes.iter().map(|node| node.address().to_owned()).collect();
    let shop = certificates.issue_for("shop write", short);
    let load = Load::start(&with_certificate(&shop, TlsMode::Required), addresses).await;
    let end = SystemTime::now() + short;
    load.go_on().await;

    for identity in ["n1 node", "n2 node", "n3 node", "shop write"] {
        certificates.issue(identity);
    }
    (nodes, load, end)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authority_is_replaced_and_no_request_fails() {
    let old = Certificates::new();
    let new = Certificates::new();
    let mut nodes = cluster_for(&old, DAY, gossip_slowly).await;
    let addresses = nodes.iter().map(|node| node.address().to_owned()).collect();
    let load = Load::start(&old.client("shop write"), addresses).await;
    let stale = old.client("stale write");
    let only_new = std::fs::read(new.authority()).unwrap();
    let both = [std::fs::read(old.authority()).unwrap(), only_new.clone()].concat();
    for authorities in [old.authority(), new.authority()] {
        std::fs::write(authorities, &both).unwrap();
    }
    let late = new.client("late write");
    for node in &nodes {
        eventually("both authorities are trusted", async || {
            try_connect(&late, node.address()).await.is_ok()
        })
        .await;
    }

    for identity in ["n1 node", "n2 node", "n3 node", "shop write"] {
        let issued = new.issue_for(identity, 2 * DAY);
        for file in [issued.with_extension("key"), issued] {
            std::fs::copy(&file, old.0.path().join(file.file_name().unwrap())).unwrap();
        }
    }
    let operator = new.client("operator operate");
    for node in &nodes {
        eventually("the new certificate is in use", async || {
            let mut admin = raw(&operator, node.address()).admin();
            let status = admin.status(StatusRequest {}).await.unwrap().into_inner();
            status.certificate.unwrap().expires_in_s > DAY.as_secs()
        })
        .await;
    }
    std::fs::write(old.authority(), &only_new).unwrap();
    for node in &nodes {
        eventually("the old authority is not trusted any more", async || {
            let error = try_connect(&stale, node.address()).await.err();
            error.is_some_and(|error| error.to_string().contains("not signed"))
        })
        .await;
    }
    // All its connections are new.
    nodes[2].stop().await;
    load.go_on().await;
    nodes[2].restart().await.unwrap();
    eventually("the node is back", async || {
        let mut admin = raw(&operator, nodes[2].address()).admin();
        let status = admin.status(StatusRequest {}).await;
        status.is_ok_and(|status| {
            let status = status.into_inner();
            status.ready && status.nodes_live == 3
        })
    })
    .await;
    load.go_on().await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_cluster_under_load_changes_over_node_by_node() {
    let certificates = Certificates::new();
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path(), &[]).await;
    let addresses = nodes.iter().map(|node| node.address.clone()).collect();
    let shop = with_certificate(&certificates.issue("shop write"), TlsMode::Optional);
    let admin = with_certificate(&certificates.issue("admin operate"), TlsMode::Optional);
    let load = Load::start(&shop, addresses).await;
    for (of_nodes, of_clients) in [
        ("optional", "optional"),
        ("required", "optional"),
        ("required", "required"),
    ] {
        for at in 0..nodes.len() {
            let certificate = certificates.issue(&format!("n{} node", at + 1));
            let certificate = certificate.to_str().unwrap();
            assert!(nodes[at].terminate().await.success());
            let tls = [
                "--tls-cert",
                certificate,
                "--tls-nodes",
                of_nodes,
                "--tls-clients",
                of_clients,
            ];
            nodes[at].restart_with(&tls).await;
            for node in &nodes {
                await_whole(&admin, node).await;
            }
            load.go_on().await;
        }
    }
    load.finish().await;
    let plain = try_connect(&ClientSecurity::default(), &nodes[0].address)
        .await
        .unwrap_err();
    assert!(plain.to_string().contains("requires TLS"), "{plain}");
}

/// Waits until the node serves requests, and sees the others.
async fn await_whole(security: &ClientSecurity, node: &Process) {
    eventually("the cluster is whole", async || {
        let status = raw(security, &node.address)
            .admin()
            .status(StatusRequest {})
            .await;
        status.is_ok_and(|status| {
            let status = status.into_inner();
            status.ready && status.nodes_live == 3
        })
    })
    .await;
}

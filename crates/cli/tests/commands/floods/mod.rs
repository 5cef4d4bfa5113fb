//! Processes with 256 MiB, and clients that do not read their replies or finish their requests.

mod requests;

use bytes::Bytes;
use dynamokv_rpc::pb;
use futures_util::stream;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use self::requests::{MIB, VALUES, command};
use crate::program::limited;
use crate::support::process::{Process, refused};
use crate::support::{Client, Redis, eventually, http, reserved_address};

const CLIENTS: usize = 200;
const DATA_LIMIT: &str = "-d 262144";

/// A node or a gateway with all its ports.
struct Server {
    process: Process,
    grpc: String,
    http: String,
    redis: String,
    admin: String,
    metric_prefix: &'static str,
    _directory: TempDir,
}

impl Server {
    async fn node(ulimit: &str, role: &str) -> Self {
        let flags = "--engine=log --partitions=16 --gossip-interval-ms=100 --data-dir=data";
        Self::start(
            ulimit,
            &format!("serve {role} {flags} --listen"),
            "dynamokv",
        )
        .await
    }

    async fn gateway(node: &Self) -> Self {
        let words = format!("gateway --seeds={} --grpc-listen", node.grpc);
        Self::start(DATA_LIMIT, &words, "dynamokv_gateway").await
    }

    /// `words` end with the flag of the gRPC port.
    async fn start(ulimit: &str, words: &str, metric_prefix: &'static str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [grpc, http, redis, admin] = [(); 4].map(|()| reserved_address());
        let mut program = limited(ulimit);
        program
            .args(words.split(' '))
            .args([&grpc, "--http-listen", &http, "--redis-listen", &redis])
            .args(["--admin-listen", &admin, "--log=error"])
            .current_dir(directory.path());
        Self {
            process: Process::run(&mut program).await,
            grpc,
            http,
            redis,
            admin,
            metric_prefix,
            _directory: directory,
        }
    }

    async fn put(&self, key: &str, query: &str, value: &str) {
        let path = format!("/v1/keyspaces/default/keys/{key}?replace=true{query}");
        eventually("a value is written", async || {
            let answer = http::try_send(&self.http, "PUT", &path, &[], value).await;
            answer.is_some_and(|answer| answer.status == 204)
        })
        .await;
    }

    async fn fill(&self) {
        self.put("small", "", "value").await;
        let mut redis = Redis::connect(Some(&self.redis)).await;
        for (key, bytes) in VALUES {
            let value = "x".repeat(bytes);
            self.put(key, "", &value).await;
            self.put("room", &format!("&sort={key}"), &value).await;

            let set = command(&["SET", key, &value]);
            eventually("a value is set", async || {
                redis.stream.write_all(set.as_bytes()).await.unwrap();
                redis.reply().await.unwrap() == "+OK"
            })
            .await;
        }
    }

    async fn budget(&self, name: &str) -> f64 {
        let (_, page) = http::get(&self.admin, "/metrics").await;
        http::sample(
            &page,
            &format!("{}_memory_budget_{name}", self.metric_prefix),
        )
    }

    fn check_alive(&mut self) {
        assert_eq!(self.process.child.try_wait().unwrap(), None);
    }

    /// Floods each port until stalled connections are closed.
    async fn outlast_floods(&mut self) {
        for (address, requests) in [
            (self.grpc.clone(), requests::grpc()),
            (self.http.clone(), requests::http()),
            (self.redis.clone(), requests::redis()),
        ] {
            let requests: Vec<_> = requests.into_iter().map(Bytes::from).collect();
            let closed = self.budget("closed_total").await;
            let mut clients = JoinSet::new();
            let client = Client::new(&self.grpc);

            eventually("stalled connections are closed", async || {
                // On a busy machine, a pause of the process may have ended the flood.
                if clients.is_empty() || self.budget("used_bytes").await == 0.0 {
                    clients = flood(&address, &requests).await;
                }
                if let Err(status) = client.get("small").await {
                    assert!(!status.message().contains("memory"), "{status}");
                }
                // Connections are closed only for a request that waits.
                let _ = client.get("b").await;
                self.check_alive();
                self.budget("closed_total").await > closed
            })
            .await;

            clients.shutdown().await;
            let is_free = async || self.budget("used_bytes").await == 0.0;
            eventually("the budget is free", is_free).await;
            eventually("a large value is read", async || {
                client.get("b").await.is_ok()
            })
            .await;
            self.put(&address, "", "a new key").await;
        }
        assert!(self.budget("refused_total").await > 0.0);
    }
}

async fn flood(address: &str, requests: &[Bytes]) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let request = requests[number % requests.len()].clone();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4 << 10).unwrap();
        socket.set_send_buffer_size(64 << 10).unwrap();
        let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();

        clients.spawn(async move {
            // The server may close the connection.
            let _ = stream.write_all(&request).await;
            std::future::pending().await
        });
    }
    clients
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_outlasts_floods_at_each_port_of_a_node() {
    let mut first = Server::node(DATA_LIMIT, "--bootstrap").await;
    let seed = format!("--seed={}", first.grpc);
    let mut others = [
        Server::node(DATA_LIMIT, &seed).await,
        Server::node(DATA_LIMIT, &seed).await,
    ];
    eventually("all are members", async || {
        let ring = Client::new(&first.grpc).ring(None).await;
        ring.shares.len() == 3 && ring.open.is_none()
    })
    .await;

    first.fill().await;
    first.outlast_floods().await;
    others.iter_mut().for_each(Server::check_alive);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_and_its_node_outlast_floods_at_each_port() {
    let mut node = Server::node(DATA_LIMIT, "--single").await;
    node.fill().await;
    let mut gateway = Server::gateway(&node).await;
    gateway.put("small", "", "value").await;
    // A gateway learns the size of a value by reading it. Until then it reserves the largest.
    Client::new(&gateway.grpc).get("small").await.unwrap();

    gateway.outlast_floods().await;
    node.check_alive();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_gets_more_than_the_budget_or_an_error() {
    let node = Server::node(DATA_LIMIT, "--single").await;
    node.fill().await;

    let mut redis = Redis::connect(Some(&node.redis)).await;
    let replies = redis.say(&["GET b;GET c"; 40].join(";")).await;
    assert!(replies.iter().all(|reply| reply.len() > MIB));
    redis
        .check(&format!("MGET{}", " b c".repeat(9)), "-OOM…memory limit")
        .await;
    redis.check("INFO memory", "$…maxmemory:268435456").await;

    let too_large = command(&["ECHO", &"x".repeat(20 * MIB)]);
    redis.check("MULTI; INCR n", "+OK; +QUEUED").await;
    redis.stream.write_all(too_large.as_bytes()).await.unwrap();
    assert!(redis.reply().await.unwrap().starts_with("-OOM"));
    redis.check("EXEC; INCR n", "-EXECABORT…; :1").await;

    let get = pb::GetRequest {
        key: "b".into(),
        ..Default::default()
    };
    let operation = Some(pb::Operation {
        operation: Some(pb::operation::Operation::Get(get)),
    });
    let operations = vec![pb::NumberedOperation { id: 0, operation }; 30];
    let messages = stream::iter([pb::PipelineRequest { operations }]);
    let channel = dynamokv_rpc::endpoint(&node.grpc).unwrap().connect_lazy();
    let mut kv = pb::kv_client::KvClient::new(channel);
    let mut responses = kv.pipeline(messages).await.unwrap().into_inner();
    let mut bytes = 0;
    while let Some(response) = responses.message().await.unwrap() {
        bytes += prost::Message::encoded_len(&response);
    }
    assert_eq!(bytes / MIB, 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_fits_into_its_address_space_or_names_that_limit() {
    let mut node = Server::node("-v 524288", "--single").await;
    node.fill().await;
    node.check_alive();

    let mut command = limited("-v 400000");
    command.arg("serve");
    assert!(refused(command).await.contains("RLIMIT_AS"));
}

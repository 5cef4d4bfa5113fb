//! A client cannot tell that its connection was parked during a watch.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_http::{AllowedHosts, Limits, Server, key_routes};
use dynamokv_serve::Listener;
use dynamokv_serve::ports::Port;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::sleep;

use crate::watches::Still;

const SECOND: Duration = Duration::from_secs(1);
const WATCH: &str = "/v1/keyspaces/a/watch/b?token=c2Vlbg&wait_ms=WAIT";
const LAST: &str = "GET /v1/keyspaces/a/keys/b HTTP/1.1\r\nconnection: close\r\n\r\n";

struct OnePipe(Option<DuplexStream>);

impl Listener for OnePipe {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        match self.0.take() {
            Some(pipe) => Ok(pipe),
            None => pending().await,
        }
    }
}

/// Returns a server, and its client after it has sent `requests` and waited for a second.
async fn send(store: Arc<Still>, requests: &str, wait_ms: &str) -> (Server, DuplexStream) {
    let (mut client, served) = duplex(4_096);
    let port = Port {
        listener: OnePipe(Some(served)),
        address: String::new(),
    };
    let routes = key_routes(store, Limits::default());
    let server = Server::start_on(
        port,
        routes,
        8,
        None,
        Arc::default(),
        AllowedHosts::default(),
        None,
    );

    let requests = requests.replace("WAIT", wait_ms);
    client.write_all(requests.as_bytes()).await.unwrap();
    sleep(SECOND).await;
    (server, client)
}

/// Reads all responses, without the headers that differ each time.
async fn responses(mut client: DuplexStream) -> String {
    let mut all = String::new();
    client.read_to_string(&mut all).await.unwrap();
    let is_steady = |line: &&str| !line.starts_with("date:") && !line.contains("request-id:");
    all.split_inclusive('\n').filter(is_steady).collect()
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_has_the_responses_of_a_short_one() {
    let watch = format!("GET {WATCH} HTTP/1.1\r\n\r\n");
    let json = r#"{"key": "b", "token": "c2Vlbg", "wait_ms": WAIT}"#;
    let post = "POST /v1/keyspaces/a/watch HTTP/1.1\r\ncontent-type: application/json";
    let cases = [
        watch.clone(),
        watch.repeat(3),
        format!("HEAD {WATCH} HTTP/1.1\r\n\r\n"),
        format!("GET {WATCH} HTTP/1.0\r\n\r\n"),
        format!("GET {WATCH} HTTP/1.0\r\nconnection: keep-alive\r\n\r\n"),
        format!("GET {WATCH} HTTP/1.1\r\nconnection: close\r\n\r\n"),
        format!("GET {WATCH} HTTP/1.1\r\ncontent-length: 6\r\n\r\nunread"),
        format!("{post}\r\ncontent-length: {}\r\n\r\n{json}", json.len()),
        // The first response does not fit into the pipe.
        format!("GET /openapi.json HTTP/1.1\r\n\r\n{watch}"),
    ];

    for case in cases {
        let short = if case.starts_with("POST") {
            "   1"
        } else {
            "1"
        };
        let (_server, client) = send(Arc::default(), &(case.clone() + LAST), short).await;
        let expected = responses(client).await;
        assert!(expected.contains(" 200 OK"), "{case}: {expected}");

        for (before, during) in [0, 9, LAST.len()].map(|at| LAST.split_at(at)) {
            let (_server, mut client) =
                send(Arc::default(), &(case.clone() + before), "9000").await;
            client.write_all(during.as_bytes()).await.unwrap();
            assert_eq!(responses(client).await, expected, "{case}{before}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_parked_watch_ends_with_its_connection_or_server() {
    let watch = format!("GET {WATCH} HTTP/1.1\r\n\r\n");
    let store = Arc::new(Still::default());
    let (_server, client) = send(store.clone(), &watch, "9000").await;
    assert_eq!(store.waiters.receiver_count(), 1);
    drop(client);
    sleep(SECOND).await;
    assert_eq!(store.waiters.receiver_count(), 0);

    let (server, client) = send(store, &watch, "9000").await;
    server.stop(SECOND).await;
    let ended = responses(client).await;
    assert!(ended.starts_with("HTTP/1.1 503"), "{ended}");
    assert!(ended.contains("connection: close"), "{ended}");
}

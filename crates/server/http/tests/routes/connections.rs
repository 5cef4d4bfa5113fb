//! Connections of a server, as clients and load balancers use them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_http::{Limits, Server};
use dynamokv_serve::PauseDetector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::routes;
use crate::store::Memory;

const MINUTE: Duration = Duration::from_secs(60);
const GET: &str = "GET /openapi.json HTTP/1.1\r\nhost: a\r\n\r\n";

async fn server(limits: Limits, connections_max: usize) -> Server {
    let routes = routes(Memory::default(), limits);
    let server = Server::start("127.0.0.1:0", routes, connections_max).await;
    server.unwrap()
}

pub(crate) async fn connect(server: &Server) -> TcpStream {
    TcpStream::connect(server.address()).await.unwrap()
}

/// Sends a request without closing the connection, and returns the first line of the response.
async fn first_line(stream: &mut TcpStream) -> String {
    stream.write_all(GET.as_bytes()).await.unwrap();
    let mut line = [0; 15];
    stream.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line).into_owned()
}

/// Paused time advances whenever all tasks wait.
#[tokio::test(start_paused = true)]
async fn incomplete_requests_time_out() {
    let server = server(Limits::default(), 1).await;
    for sent in ["", "GET /openapi.json HTTP/1.1\r\nhost: a\r\n"] {
        let begun = Instant::now();
        let mut slow = connect(&server).await;
        slow.write_all(sent.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let closed = timeout(3 * MINUTE, slow.read_to_end(&mut answer)).await;
        closed.unwrap().unwrap();
        assert!(begun.elapsed() >= MINUTE, "{:?}", begun.elapsed());
        assert_eq!(answer, b"");
    }
}

/// Load balancers keep an idle connection for up to 4,000 s, and send the next request on it.
#[tokio::test(start_paused = true)]
async fn idle_connections_outlive_those_of_load_balancers() {
    let server = server(Limits::default(), 1).await;
    let mut idle = connect(&server).await;
    for pause in [30, 600, 4_000] {
        sleep(Duration::from_secs(pause)).await;
        let answer = exchange(&mut idle, GET, 0).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{pause}: {answer}");
    }
    let mut rest = Vec::new();
    let closed = timeout(100 * MINUTE, idle.read_to_end(&mut rest)).await;
    closed.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_for_a_new_one() {
    let server = server(Limits::default(), 1).await;
    let mut idle = connect(&server).await;
    assert_eq!(first_line(&mut idle).await, "HTTP/1.1 200 OK");
    let mut new = connect(&server).await;
    let answer = timeout(MINUTE, first_line(&mut new)).await;
    assert_eq!(answer.unwrap(), "HTTP/1.1 200 OK");
    let mut rest = Vec::new();
    idle.read_to_end(&mut rest).await.unwrap();
}

/// Sends the whole request before it reads, as many clients do. Returns the response up to the end
/// of its body.
pub(crate) async fn exchange(stream: &mut TcpStream, head: &str, body_bytes: usize) -> String {
    stream.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..body_bytes / PIECE.len() {
        stream.write_all(&PIECE).await.unwrap();
    }
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(answer).unwrap();
    let (_, length) = head.split_once("content-length: ").unwrap();
    let mut body = vec![0; length.lines().next().unwrap().parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    head + &String::from_utf8(body).unwrap()
}

static PIECE: [u8; 50_000] = [7; 50_000];

#[tokio::test(flavor = "multi_thread")]
async fn clients_receive_early_responses_and_keep_the_connection() {
    let milk = "/v1/keyspaces/default/keys/milk";
    let overloaded = Limits {
        requests_max: 0,
        ..Limits::default()
    };
    let table = [
        (Limits::default(), milk, "", "413"),
        (Limits::default(), milk, "content-encoding: gzip\r\n", "415"),
        (Limits::default(), "/v1/keyspaces/a/keys", "", "405"),
        (Limits::default(), "/elsewhere", "", "404"),
        (overloaded, milk, "", "429"),
    ];
    for (limits, path, header, status) in table {
        let server = server(limits, 1).await;
        let mut stream = connect(&server).await;
        for bytes in [5_000_000, 20_000_000] {
            let head = format!(
                "PUT {path} HTTP/1.1\r\nhost: a\r\n{header}content-length: {bytes}\r\n\r\n"
            );
            let answer = exchange(&mut stream, &head, bytes).await;
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status} ")),
                "{answer}"
            );
            assert!(
                answer.contains("\r\ncache-control: no-store\r\n"),
                "{answer}"
            );
        }
        assert_eq!(first_line(&mut stream).await, "HTTP/1.1 200 OK");
    }
}

#[tokio::test]
async fn clients_that_expect_100_continue_do_not_send_refused_bodies() {
    let server = server(Limits::default(), 1).await;
    let mut stream = connect(&server).await;
    let head = "PUT /v1/keyspaces/default/keys/milk HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 9000000\r\n\r\n";
    let answer = exchange(&mut stream, head, 0).await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_for_invalid_heads_name_the_limit() {
    let server = server(Limits::default(), 1).await;
    let long = "%E3%81%82".repeat(8_000);
    let put = format!(
        "PUT /v1/keyspaces/default/keys/{long} HTTP/1.1\r\nhost: a\r\ncontent-length: 9000000\r\n\r\n"
    );
    let many = format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(101));
    let table = [
        (put.as_str(), 9_000_000, "414", "65,534"),
        (&put, 9_000_000, "414", r#""reason":"length","limit":65534"#),
        (&many, 0, "431", "100 headers"),
        ("Milk?\r\n\r\n", 0, "400", "not valid HTTP/1.1"),
    ];
    for (head, body_bytes, status, words) in table {
        let mut stream = connect(&server).await;
        let answer = exchange(&mut stream, head, body_bytes).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{answer}"
        );
        assert!(answer.contains(words), "{answer}");
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_above_the_limit_wait() {
    let server = server(Limits::default(), 1).await;
    let mut first = connect(&server).await;
    assert_eq!(first_line(&mut first).await, "HTTP/1.1 200 OK");
    let mut second = connect(&server).await;
    let answer = first_line(&mut second);
    tokio::pin!(answer);
    let early = timeout(Duration::from_millis(50), &mut answer).await;
    assert!(early.is_err(), "there is no place for it yet");
    drop(first);
    assert_eq!(answer.await, "HTTP/1.1 200 OK");
    server.stop(Duration::from_secs(1)).await;
}

#[tokio::test]
async fn data_that_waited_during_a_pause_is_not_read() {
    let pauses = Arc::new(PauseDetector::default());
    let start = Instant::now();
    let woke = Arc::new(AtomicBool::new(false));
    let hands = Arc::clone(&woke);
    pauses.set_clock(Arc::new(move || {
        start + Duration::from_secs(u64::from(hands.load(Relaxed)))
    }));
    let routes = routes(Memory::default(), Limits::default());
    let server = Server::start_with_pause_detector("127.0.0.1:0", routes, 2, Some(pauses)).await;
    let server = server.unwrap();
    let mut older = connect(&server).await;
    assert_eq!(first_line(&mut older).await, "HTTP/1.1 200 OK");
    woke.store(true, Relaxed);
    let late = connect(&server).await;
    for mut stream in [older, late] {
        stream.write_all(GET.as_bytes()).await.unwrap();
        let mut rest = Vec::new();
        let closed = timeout(MINUTE, stream.read_to_end(&mut rest)).await;
        // With something unread: this side may hear of a reset.
        let _ = closed.unwrap();
        assert!(!String::from_utf8_lossy(&rest).contains("HTTP/1.1"));
    }
}

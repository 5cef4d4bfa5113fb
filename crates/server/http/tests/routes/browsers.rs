//! A page in a browser neither reaches the keys, nor is run from them.

use std::sync::Arc;

use dynamokv_http::{AllowedHosts, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{call, path, router};

#[tokio::test]
async fn stored_pages_are_served_in_a_sandbox() {
    let router = router();
    let types = ["text/html", "image/svg+xml", "text/plain, text/html"];
    for (key, media) in [b"a", b"b", b"c"].into_iter().zip(types) {
        let path = path(key);
        for (page, status) in [("<script>", 200), ("<p>", 300)] {
            call(&router, "PUT", &path, &[("content-type", media)], page).await;
            let got = call(&router, "GET", &path, &[], "").await;
            assert_eq!(got.status, status);
            let policy = got.header("content-security-policy");
            assert_eq!(policy, "sandbox; default-src 'none'");
            assert_eq!(got.header("x-content-type-options"), "nosniff");
        }
    }
}

async fn status(allowed: &[&str], path: &str, host: &str, origin: &str) -> u16 {
    let names: Vec<String> = allowed.iter().map(ToString::to_string).collect();
    let hosts = AllowedHosts::new(&names).unwrap();
    let server = Server::start_for_hosts("127.0.0.1:0", router(), 1, None, Arc::default(), hosts);
    let server = server.await.unwrap();
    let mut head = format!("GET {path} HTTP/1.1\r\nconnection: close\r\nhost: {host}\r\n");
    if !origin.is_empty() {
        head += &format!("origin: {origin}\r\n");
    }
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all((head + "\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn foreign_origins_and_hosts_are_refused() {
    let none = &[][..];
    let any = &["*"][..];
    let listed = &["kv.test"][..];
    let keys = "/v1/keyspaces/default/keys";
    for (allowed, host, origin, expected) in [
        (none, "other.test", "", 403),
        (none, "other.test:80", "http://other.test:80", 403),
        (none, "gateway:80", "", 200),
        (none, "192.0.2.1:80", "", 200),
        (any, "other.test", "", 200),
        (any, "kv.test:80", "http://KV.test:80", 200),
        (any, "localhost:80", "http://other.test", 403),
        (any, "localhost:80", "http://localhost:3000", 403),
        (any, "localhost:80", "null", 403),
        (listed, "KV.test.:80", "", 200),
        (listed, "localhost:80", "", 200),
        (listed, "[::1]:80", "", 200),
        (listed, "127.0.0.1", "https://kv.test", 200),
        (listed, "other.test", "", 403),
        (listed, "other.test", "http://other.test", 403),
        (listed, "kv.test.other.test", "", 403),
    ] {
        let given = status(allowed, keys, host, origin).await;
        assert_eq!(given, expected, "{allowed:?} {host} {origin}");
    }
    assert_eq!(status(listed, "/openapi.json", "other.test", "").await, 200);
    for wrong in ["", "*.kv.test", "http://kv.test", ":80"] {
        assert!(AllowedHosts::new(&[wrong.to_owned()]).is_err(), "{wrong}");
    }
}

//! A node behind a slow line.

use std::time::Duration;

use dynamokv_client::{Client, ClientConfig};
use dynamokv_testkit::{PATIENCE, TestNode, config, reserved_address};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const BYTES_PER_SECOND: u32 = 2_000_000;
const PIECE: usize = 20_000;

async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut piece = vec![0; PIECE];
    while let Ok(bytes @ 1..) = from.read(&mut piece).await {
        tokio::time::sleep(Duration::from_secs(bytes as u64) / BYTES_PER_SECOND).await;
        if to.write_all(&piece[..bytes]).await.is_err() {
            break;
        }
    }
}

async fn line(listener: TcpListener, node: String) {
    while let Ok((client, _)) = listener.accept().await {
        let node = TcpStream::connect(&node).await.unwrap();
        let (from_client, to_client) = client.into_split();
        let (from_node, to_node) = node.into_split();
        tokio::spawn(carry(from_client, to_node));
        tokio::spawn(carry(from_node, to_client));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_gets_over_a_slow_line_in_the_time_that_the_caller_gives() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut config = config("n1");
    config.listen = reserved_address();
    config.advertise = Some(address.clone());
    config.bootstrap = true;
    config.replicas = 1;
    config.read_quorum = 1;
    config.write_quorum = 1;
    tokio::spawn(line(listener, config.listen.clone()));
    let node = TestNode::start(config).await;
    assert!(node.running().wait_until_stable(PATIENCE).await);

    let patient = ClientConfig {
        timeout: PATIENCE,
        ..ClientConfig::default()
    };
    let client = Client::connect_with(patient, [address]);
    let client = client.await.unwrap();
    // Longer on its way than an attempt with little to send may take.
    let value = vec![7; 3_000_000];
    let written = client.put("large", value.clone()).await.unwrap();
    assert_eq!(written.attempts, 1);
    let read = client.get("large").await.unwrap();
    assert_eq!(read.one().unwrap().bytes, value);
}

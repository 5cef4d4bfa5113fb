//! A node behind a slow line.

use std::time::Duration;

use dynamokv_client::ClientConfig;
use dynamokv_testkit::proxy::{Direction, Line, Proxy};
use dynamokv_testkit::{TIMEOUT, TestNode, config, network, reserved_address};

const BYTES_PER_SECOND: u32 = 2_000_000;

#[derive(Clone)]
struct Slow;

impl Line for Slow {
    async fn before_write(&mut self, _: Direction, piece: &[u8]) {
        tokio::time::sleep(Duration::from_secs(piece.len() as u64) / BYTES_PER_SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_value_gets_over_a_slow_line_in_the_time_that_the_caller_gives() {
    let mut config = config("n1");
    config.listen = reserved_address();
    let address = Proxy::to(&config.listen).start(Slow).await;
    config.advertise = Some(address.clone());
    config.bootstrap = true;
    config.replicas = 1;
    config.read_quorum = 1;
    config.write_quorum = 1;
    let node = TestNode::start(config).await;
    assert!(node.running().wait_until_stable(TIMEOUT).await);

    let long_timeout = ClientConfig {
        timeout: TIMEOUT,
        ..ClientConfig::default()
    };
    let client = network::connect_with(long_timeout, [address]);
    let client = client.await.unwrap();
    // Longer on its way than an attempt with little to send may take.
    let value = vec![7; 3_000_000];
    let written = client.put("large", value.clone()).await.unwrap();
    assert_eq!(written.attempts, 1);
    let read = client.get("large").await.unwrap();
    assert_eq!(read.value().unwrap().unwrap().bytes, value);
}

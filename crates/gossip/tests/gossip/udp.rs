//! Each way to start the driver works on UDP, with the default size of messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_gossip::{Config, Gossip, GossipHandle, LocalNode, NodeId, UdpTransport};

use crate::discovery::ANY;

fn gossip(id: u64, config: &Config, udp: &UdpTransport, seed: &str) -> Gossip {
    let local = LocalNode::new(NodeId(id), 1, udp.address().to_string());
    let seeds = vec![seed.to_owned()];
    Gossip::new(config.clone(), local, seeds, id, Instant::now()).unwrap()
}

#[tokio::test]
async fn nodes_share_more_than_a_datagram_however_they_are_started() {
    let starts: [fn(Gossip, UdpTransport) -> GossipHandle; 3] = [
        |gossip, udp| udp.spawn(gossip).unwrap().0,
        |gossip, udp| dynamokv_gossip::spawn(gossip, Arc::new(udp)).0,
        |gossip, udp| {
            let handle = GossipHandle::new(gossip);
            tokio::spawn(dynamokv_gossip::run(handle.clone(), Arc::new(udp)));
            handle
        },
    ];
    let config = Config::new("udp").with_interval(Duration::from_millis(50));
    let value = "v".repeat(1_000);

    for start in starts {
        let seed_udp = UdpTransport::bind(ANY).await.unwrap();
        let address = seed_udp.address().to_string();
        let mut seed = gossip(1, &config, &seed_udp, &address);
        for key in 0..100 {
            seed.set_kv(format!("key{key}"), &value).unwrap();
        }
        let _seed = start(seed, seed_udp);

        let udp = UdpTransport::bind(ANY).await.unwrap();
        let web = start(gossip(2, &config, &udp, &address), udp);
        let mut news = web.version();
        let learned = async {
            while web.with(|gossip| gossip.kv(NodeId(1), "key99").is_none()) {
                news.changed().await.unwrap();
            }
        };
        let in_time = tokio::time::timeout(Duration::from_secs(60), learned);
        in_time.await.unwrap();

        let bytes = web.with(|gossip| gossip.config().max_message_bytes);
        assert_eq!(bytes, UdpTransport::MESSAGE_BYTES_MAX);
    }
}

#[tokio::test]
async fn a_raised_size_of_messages_is_refused() {
    let mut config = Config::new("udp");
    config.max_message_bytes = 1 << 20;
    let udp = UdpTransport::bind(ANY).await.unwrap();
    let gossip = gossip(1, &config, &udp, "127.0.0.1:1");

    let error = udp.spawn(gossip).unwrap_err().to_string();
    assert!(error.contains("max_message_bytes"), "{error}");
}

#[tokio::test]
async fn the_transport_conforms() {
    let config = Config::new("udp").with_interval(Duration::from_millis(100));
    let first = UdpTransport::bind(ANY).await.unwrap();
    let seed = first.address().to_string();
    let second = UdpTransport::bind(ANY).await.unwrap();

    let node = |(id, udp)| {
        (
            GossipHandle::new(gossip(id, &config, &udp, &seed)),
            Arc::new(udp),
        )
    };
    dynamokv_gossip::testing::check_transport([(1, first), (2, second)].map(node)).await;
}

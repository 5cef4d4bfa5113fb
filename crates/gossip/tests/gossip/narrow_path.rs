//! Two nodes on the loopback interface, behind a relay that drops large datagrams.

use dynamokv_gossip::{Discovery, Problem, UdpTransport, Update};
use tokio::net::UdpSocket;

use crate::discovery::{ANY, has, node, until};

/// What a packet of 1,280 bytes holds after the headers of IPv6 and UDP.
const PATH_BYTES: usize = 1_232;

/// Starts two nodes. Each advertises a socket of the relay, and is reached only through it.
async fn pair(mtu: Option<usize>) -> [Discovery; 2] {
    let fronts = [
        UdpSocket::bind(ANY).await.unwrap(),
        UdpSocket::bind(ANY).await.unwrap(),
    ];
    let front = |index: usize| fronts[index].local_addr().unwrap().to_string();

    let mut nodes = Vec::new();
    let mut addresses = Vec::new();
    for (index, name) in ["seed", "web"].into_iter().enumerate() {
        let mut builder = node("narrow", name).advertise(front(index)).seed(front(0));
        if let Some(mtu) = mtu {
            builder = builder.mtu(mtu);
        }
        let udp = UdpTransport::bind(ANY).await.unwrap().with_key([7; 32]);
        addresses.push(udp.address());
        nodes.push(builder.start(udp).unwrap());
    }

    tokio::spawn(async move {
        let relay = async |to: usize| {
            let mut buffer = vec![0; 65_535];
            while let Ok((length, _)) = fronts[to].recv_from(&mut buffer).await {
                if length <= PATH_BYTES {
                    let _ = fronts[1 - to]
                        .send_to(&buffer[..length], addresses[to])
                        .await;
                }
            }
        };
        tokio::join!(relay(0), relay(1))
    });
    nodes.try_into().unwrap()
}

#[tokio::test]
async fn the_greatest_value_passes_in_parts() {
    let [seed, web] = pair(Some(1_280)).await;
    let value = "01234567".repeat(1_024);
    web.set("k", &value).unwrap();
    until(&mut seed.updates(), has(&value)).await;
}

#[tokio::test]
async fn both_ends_report_lost_datagrams_without_an_mtu_or_with_too_great_a_one() {
    let is_loss = |update: &Update| match update {
        Update::Problem(Problem::LargeDatagramsLost { bytes, .. }) => *bytes > PATH_BYTES,
        _ => false,
    };

    for mtu in [None, Some(1_500)] {
        let [seed, web] = pair(mtu).await;
        web.set("k", "v".repeat(2_000)).unwrap();
        until(&mut seed.updates(), is_loss).await;
        until(&mut web.updates(), is_loss).await;
    }
}

#[tokio::test]
async fn an_impossible_mtu_is_refused() {
    for mtu in [0, 575, 65_536] {
        let started = node("narrow", "web").mtu(mtu).bind(ANY).await;
        let error = started.unwrap_err().to_string();
        assert!(error.contains("mtu") && error.contains("576"), "{error}");
    }
}

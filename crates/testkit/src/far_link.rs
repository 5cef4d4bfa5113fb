//! A link with a delay.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::port;

/// Returns an address that leads to `to` with this round trip, for as long as the runtime runs. A
/// new connection costs one round trip, as with TCP.
pub async fn far_link(to: &str, round_trip: Duration) -> String {
    let listener = TcpListener::bind(port::ANY).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let to = to.to_owned();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(link(near, to.clone(), round_trip));
        }
    });
    address
}

async fn link(near: TcpStream, to: String, round_trip: Duration) {
    sleep(round_trip).await;
    let Ok(far) = TcpStream::connect(to).await else {
        return;
    };
    let [near, far] = [near, far].map(|stream| {
        // Fails only if the connection has ended.
        let _ = stream.set_nodelay(true);
        stream.into_split()
    });
    tokio::spawn(carry(near.0, far.1, round_trip / 2));
    carry(far.0, near.1, round_trip / 2).await;
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut under_way) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((due, bytes)) = under_way.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let sent = sender.send((Instant::now() + delay, buffer[..read].to_vec()));
        if sent.is_err() {
            return;
        }
    }
}

//! `foca` with its settings for a LAN, which probe once a second. Addresses are the identities.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use foca::{AccumulatingRuntime, Config, Foca, PostcardCodec};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Node;
use crate::network::{SEED, Socket};

pub struct FocaNode {
    live_peers: watch::Receiver<usize>,
}

impl Node for FocaNode {
    const LIBRARY: &str = "foca";

    type Payload = Vec<u8>;

    async fn start(socket: Arc<Socket<Self::Payload>>, size: u16) -> Result<Self> {
        let config = Config::new_lan(u32::from(size).try_into()?);
        let (sender, live_peers) = watch::channel(0);
        tokio::spawn(run(socket, config, sender));
        Ok(FocaNode { live_peers })
    }

    async fn live_count(&self) -> usize {
        *self.live_peers.borrow() + 1
    }
}

async fn run(socket: Arc<Socket<Vec<u8>>>, config: Config, live_peers: watch::Sender<usize>) {
    let rng = SmallRng::seed_from_u64(rand::random());
    let mut foca = Foca::new(socket.address, config, rng, PostcardCodec);
    let mut actions = AccumulatingRuntime::<SocketAddr>::new();
    let mut timers = JoinSet::new();
    if socket.address != SEED {
        foca.announce(SEED, &mut actions).expect("a small message");
    }

    loop {
        while let Some((to, bytes)) = actions.to_send() {
            socket.send_to(to, bytes.len(), bytes.to_vec());
        }
        while let Some((delay, timer)) = actions.to_schedule() {
            timers.spawn(async move {
                tokio::time::sleep(delay).await;
                timer
            });
        }
        while actions.to_notify().is_some() {
            live_peers.send_replace(foca.num_members());
        }

        let handled = tokio::select! {
            Some(Ok(timer)) = timers.join_next() => foca.handle_timer(timer, &mut actions),
            datagram = socket.receive() => match datagram {
                Some(datagram) => foca.handle_data(&datagram.payload, &mut actions),
                None => return,
            },
        };
        handled.expect("intact messages, and timers in order");
    }
}

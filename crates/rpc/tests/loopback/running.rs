//! A server under test: on TCP, or on pipes if time is paused.

use std::net::SocketAddr;

use dynamokv_rpc::{Health, Listener, Result, ServerBuilder};
use dynamokv_testkit::network::{self, Incoming};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) health: Health,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<()>>,
}

impl Running {
    pub(crate) async fn start(server: ServerBuilder) -> Self {
        let port = network::listen().await;
        let address = port.address.parse().unwrap();
        // Only the listener of TCP itself tells the addresses of callers.
        match port.listener {
            Incoming::Tcp(listener) => Self::start_on(listener, address, server),
            Incoming::Pipes(listener) => Self::start_on(listener, address, server),
        }
    }

    /// Starts on an address that was in use a moment ago.
    pub(crate) fn restart(address: SocketAddr, server: ServerBuilder) -> Self {
        Self::start_on(listen(address), address, server)
    }

    fn start_on(listener: impl Listener, address: SocketAddr, server: ServerBuilder) -> Self {
        let health = server.health();
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(server.serve(listener, async move {
            let _ = stopped.await;
        }));
        Self {
            address,
            health,
            stop: Some(stop),
            task,
        }
    }

    pub(crate) fn channel(&self) -> Channel {
        network::channel(&self.address.to_string())
    }

    pub(crate) fn ask_to_stop(&mut self) {
        self.stop.take().unwrap().send(()).unwrap();
    }

    pub(crate) async fn stopped(self) -> Result<()> {
        self.task.await.unwrap()
    }

    /// Stops like a crash.
    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}

fn listen(address: SocketAddr) -> TcpListener {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address).unwrap();
    socket.listen(128).unwrap()
}

/// Long enough for a busy machine; tests continue as soon as their condition holds.
pub(crate) use dynamokv_testkit::TIMEOUT;

pub(crate) async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work)
        .await
        .expect("took too long")
}

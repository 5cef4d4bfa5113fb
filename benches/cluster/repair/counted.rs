//! A TCP network that counts its bytes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dynamokv::Network;
use dynamokv::rpc::Connector;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::io::{InspectReader, InspectWriter};

/// Counts both directions of a connection at the node that has opened it, and so each byte once.
#[derive(Clone, Default)]
pub(crate) struct Counted(Arc<AtomicU64>);

impl Counted {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn counter(&self) -> Counter {
        let total = Arc::clone(&self.0);
        Box::new(move |bytes: &[u8]| {
            total.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        })
    }
}

type Counter = Box<dyn FnMut(&[u8]) + Send>;

impl Connector for Counted {
    type Connection = InspectWriter<InspectReader<TcpStream, Counter>, Counter>;

    async fn connect(&self, address: &str) -> io::Result<Self::Connection> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;

        let stream = InspectReader::new(tcp, self.counter());
        Ok(InspectWriter::new(stream, self.counter()))
    }
}

impl Network for Counted {
    type Listener = TcpListener;

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }
}

//! The pipes of the test kit as a transport, on which a cluster runs in virtual time.

use std::io;
use std::sync::Arc;

use dynamokv_compose::Transport;
use dynamokv_rpc::{AddressBook, Peers, PeersConfig};
use dynamokv_testkit::PipeListener;
use dynamokv_testkit::network::Ports;

#[derive(Clone, Default)]
pub(crate) struct Pipes(dynamokv_testkit::Pipes);

impl Transport for Pipes {
    type Listener = PipeListener;

    async fn listen(&self, at: &str) -> io::Result<(PipeListener, String)> {
        let port = self.0.open(at).await?;
        Ok((port.listener, port.address))
    }

    fn peers(&self, book: Arc<dyn AddressBook>) -> Peers {
        Peers::over(book, PeersConfig::default(), self.0.clone())
    }
}

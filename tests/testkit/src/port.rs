//! Ports that stay with a test while nothing listens on them.

use dynamokv::testing::World;
use tokio::net::TcpSocket;

/// The address that asks for any free port.
pub(crate) const ANY: &str = "127.0.0.1:0";

/// A port of loopback that the system gives to no other socket until this is dropped. A node can
/// listen on it by its address; while none does, connections are refused.
///
/// Only Linux allows that. Elsewhere the port was merely free a moment ago.
pub(crate) struct Port {
    pub(crate) address: String,
    _bound: Option<TcpSocket>,
}

impl Port {
    pub(crate) fn reserve() -> Self {
        if let Some(world) = World::current() {
            return Self {
                address: world.pipes.new_address(),
                _bound: None,
            };
        }

        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(ANY.parse().unwrap()).unwrap();
        Self {
            address: socket.local_addr().unwrap().to_string(),
            _bound: cfg!(target_os = "linux").then_some(socket),
        }
    }
}

/// Returns an address of loopback for a node that starts later, or never. On Linux, its port is
/// given to no other socket while this process runs.
pub fn reserved_address() -> String {
    Box::leak(Box::new(Port::reserve())).address.clone()
}

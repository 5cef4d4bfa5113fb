//! Tells systemd that a server has started, by the protocol of `sd_notify(3)`.

use std::ffi::OsStr;
use std::{env, io};

const SOCKET: &str = "NOTIFY_SOCKET";

/// Returns whether this process is a service whose start systemd waits for.
pub(crate) fn is_manager() -> bool {
    env::var_os(SOCKET).is_some()
}

pub(crate) fn notify_ready() {
    if let Some(socket) = env::var_os(SOCKET)
        && let Err(error) = send(&socket, b"READY=1")
    {
        tracing::warn!(%error, "systemd not notified");
    }
}

#[cfg(target_os = "linux")]
fn send(socket: &OsStr, message: &[u8]) -> io::Result<usize> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address)
}

#[cfg(not(target_os = "linux"))]
fn send(_: &OsStr, _: &[u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

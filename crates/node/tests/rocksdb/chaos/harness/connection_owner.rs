//! Finds the process that opened a connection, from the tables of Linux.

use std::fs;
use std::net::SocketAddr;

/// Returns which of the processes opened the connection from `peer`; `None` if none did, or if the
/// connection is closed.
pub fn opener_of(
    peer: SocketAddr,
    processes: impl IntoIterator<Item = (usize, u32)>,
) -> Option<usize> {
    let socket = format!("socket:[{}]", inode_of(peer)?);
    let holds = |pid: u32| {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).ok();
        files.into_iter().flatten().flatten().any(|file| {
            fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == socket.as_str())
        })
    };
    processes
        .into_iter()
        .find(|(_, pid)| holds(*pid))
        .map(|(node, _)| node)
}

/// Returns the inode of the socket that is bound to `local`. Lines of the table are `sl local
/// remote st queues timer retr uid timeout inode`, with addresses as hexadecimal words in the byte
/// order of the machine.
fn inode_of(local: SocketAddr) -> Option<String> {
    let SocketAddr::V4(local) = local else {
        return None;
    };
    let word = u32::from_ne_bytes(local.ip().octets());
    let address = format!("{word:08X}:{:04X}", local.port());
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        let found = fields.nth(1)?;
        (found == address).then(|| fields.nth(7).map(str::to_owned))?
    })
}

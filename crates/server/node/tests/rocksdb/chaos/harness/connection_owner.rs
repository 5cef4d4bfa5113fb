//! Finds the process that opened a connection, from the tables of Linux.

use std::fs;
use std::net::SocketAddr;

/// Returns which of the processes opened the connection from `client` to `server`; `None` if none
/// did, or if the connection is closed. Connections to different servers can share a client's port.
pub fn opener_of(
    client: SocketAddr,
    server: SocketAddr,
    processes: impl IntoIterator<Item = (usize, u32)>,
) -> Option<usize> {
    let socket = format!("socket:[{}]", inode_of(client, server)?);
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

/// Returns the inode of a connected socket. Lines of the table are `sl local remote st queues timer
/// retr uid timeout inode`.
fn inode_of(local: SocketAddr, remote: SocketAddr) -> Option<String> {
    let ends = [as_in_table(local)?, as_in_table(remote)?];
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        let found = [fields.nth(1)?, fields.next()?];
        (found == ends).then(|| fields.nth(6).map(str::to_owned))?
    })
}

/// Writes an address as a hexadecimal word in the byte order of the machine, and a port.
fn as_in_table(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else {
        return None;
    };
    let word = u32::from_ne_bytes(address.ip().octets());
    Some(format!("{word:08X}:{:04X}", address.port()))
}

#[tokio::test]
async fn connections_from_one_port_are_told_apart() {
    let client: SocketAddr = dynamokv_testkit::reserved_address().parse().unwrap();
    let mut connections = Vec::new();
    for _ in 0..2 {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(client).unwrap();
        connections.push((listener, socket.connect(server).await.unwrap()));
    }

    for (_, stream) in &connections {
        let descriptor = std::os::fd::AsRawFd::as_raw_fd(stream);
        let expected = fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap();

        // A read of the table can skip a line while other sockets close.
        let mut inode = None;
        dynamokv_testkit::eventually("the socket is listed", async || {
            inode = inode_of(client, stream.peer_addr().unwrap());
            inode.is_some()
        })
        .await;
        let found = format!("socket:[{}]", inode.unwrap());
        assert_eq!(expected.to_str(), Some(found.as_str()));
    }
}

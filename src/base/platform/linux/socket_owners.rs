//! Asks the kernel which account owns a TCP socket, by `sock_diag(7)`.
//!
//! A request that names both ends is one lookup in a hash table, whatever the number of sockets.

use std::{
    io::{self, Read},
    net::{IpAddr, SocketAddr},
};

use socket2::{Domain, Protocol, Socket, Type};

use super::read;

const DEFAULT_OVERFLOW_UID: u32 = 65534;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The size of `nlmsghdr` and `inet_diag_msg`. The attributes after them are not needed.
const REPLY_BYTES: usize = 88;
// The offsets of fields in a reply.
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;
/// The states of a client that can still get a response: `ESTABLISHED`, `FIN_WAIT1` and
/// `FIN_WAIT2`. Without such a socket, the kernel reports a listener on the same port.
const CONNECTED_STATES: [u8; 3] = [1, 4, 5];

/// Looks up sockets of the network namespace in which it was opened.
#[derive(Debug)]
pub struct SocketOwners {
    socket: Socket,
    /// In a user namespace, the ID under which all accounts outside it appear.
    unmapped: Option<u32>,
}

impl SocketOwners {
    pub fn open() -> io::Result<Self> {
        let protocol = Protocol::from(libc::NETLINK_SOCK_DIAG);
        let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(protocol))?;
        // The kernel queues its reply before `send` returns.
        socket.set_nonblocking(true)?;

        let has_all_accounts = read("/proc/self/uid_map").contains(&u32::MAX.to_string());
        let overflow = read("/proc/sys/kernel/overflowuid").trim().parse();
        let unmapped = (!has_all_accounts).then_some(overflow.unwrap_or(DEFAULT_OVERFLOW_UID));
        Ok(SocketOwners { socket, unmapped })
    }

    /// The user ID of the open socket at `client` that is connected to `server`.
    pub fn find(&mut self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
        self.socket.send(&request(client, server)).ok()?;
        let mut reply = [0; REPLY_BYTES];
        let length = self.socket.read(&mut reply).ok()?;

        let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|n| reply[at + n]));
        let is_found = length == REPLY_BYTES
            && reply[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes())
            && CONNECTED_STATES.contains(&reply[STATE_AT]);
        // A closed socket has no inode, and the kernel may report root as its owner.
        let is_open = is_found && number(INODE_AT) != 0;
        Some(number(UID_AT)).filter(|uid| is_open && Some(*uid) != self.unmapped)
    }
}

fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let octets = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.ip().to_canonical().is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };

    let fields: [&[u8]; _] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8], // sequence number and port ID
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4], // any state
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &octets(client),
        &octets(server),
        &[0; 4],    // any interface
        &[0xff; 8], // no cookie
    ];
    fields.concat()
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_connected_socket_has_an_owner() {
        let own = Some(rustix::process::geteuid().as_raw());
        let mut owners = SocketOwners::open().unwrap();

        for (listen, dial) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
            ("::1", "::1"),
        ] {
            let Ok(listener) = TcpListener::bind((listen, 0)) else {
                test_support::loudly(&format!("SKIPPED: this machine cannot listen on {listen}"));
                continue;
            };
            let server = listener.local_addr().unwrap();
            let Ok(stream) = TcpStream::connect((dial, server.port())) else {
                test_support::loudly(&format!("SKIPPED: this machine cannot connect to {dial}"));
                continue;
            };
            let (_accepted, client) = listener.accept().unwrap();

            assert_eq!(owners.find(client, server), own, "{dial} to {listen}");
            assert_eq!(owners.find(server, server), None, "the listener");
            stream.shutdown(Shutdown::Write).unwrap();
            assert_eq!(owners.find(client, server), own, "half closed");
            drop(stream);
            assert_eq!(owners.find(client, server), None, "closed");
        }
    }
}

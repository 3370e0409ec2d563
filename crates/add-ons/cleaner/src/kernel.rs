//! The kernel's network namespaces, sockets and conntrack entries. Every call here acts on the
//! calling thread's namespace, and a netlink socket on the one in which it was first used.

pub(crate) mod conntrack;
pub(crate) mod paths;
pub(crate) mod sockets;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use netlink_bindings::traits::{NetlinkRequest, Protocol};
use netlink_socket2::NetlinkSocket;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::rules::Endpoint;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
pub(crate) const IPPROTO_TCP: u8 = 6;
/// The timeout for the test's connection, in case a firewall drops loopback traffic.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flow {
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
}

/// Lists the files in `dir` on which a network namespace may be mounted.
pub(crate) fn namespaces(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.with_context(|| format!("cannot list netns-dir {}", dir.display()))?;
    let paths = entries.iter().map(fs::DirEntry::path);
    Ok(paths.filter(|path| path.is_file()).collect())
}

/// Moves this thread into a namespace. Returns `false` if there is none, as while a pod starts or
/// ends.
pub(crate) fn enter(path: &Path) -> Result<bool> {
    // `ip netns` creates its mount points without any permission, and a namespace is readable by all.
    let is_placeholder = || fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o444 == 0);
    match File::open(path).and_then(|namespace| move_into(&namespace)) {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => {
            Ok(false)
        }
        Err(_) if is_placeholder() => Ok(false),
        Err(error) => Err(error).context(format!(
            "cannot enter the network namespace {}, which needs the capability SYS_ADMIN",
            path.display()
        )),
    }
}

/// Moves this thread into a namespace that is already open.
pub(crate) fn move_into(namespace: &File) -> io::Result<()> {
    let kind = Some(LinkNameSpaceType::Network);
    Ok(move_into_link_name_space(namespace.as_fd(), kind)?)
}

/// Tries what a sweep needs, and closes only a loopback connection of its own. The thread must
/// start in the host's namespace, and ends in a pod's.
pub(crate) fn test(netns_dir: &Path) -> Result<()> {
    let mut netlink = NetlinkSocket::new();
    let connect = || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let client = TcpStream::connect_timeout(&listener.local_addr()?, CONNECT_TIMEOUT)?;
        let ends = [client.local_addr()?, client.peer_addr()?];
        let [from, to] = ends.map(|end| (end.ip(), end.port()));
        io::Result::Ok((listener, client, Flow { from, to }))
    };
    let (_listener, client, flow) = connect().context("cannot connect over loopback")?;
    let table = sockets::dump(&mut netlink, |candidate| *candidate == flow, 1)?;
    let socket = table.sockets.first().context(sockets::CANNOT_LIST)?;
    let destroyed = sockets::destroy(&mut netlink, socket);
    if destroyed.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
        bail!(
            "closing a socket is not permitted; it needs root, the capability NET_ADMIN and, \
               with SELinux, a type such as spc_t"
        );
    }
    // Only the socket shows whether the request had an effect.
    if client.take_error()?.map(|error| error.kind()) != Some(ErrorKind::ConnectionAborted) {
        bail!("the kernel cannot close sockets; it needs CONFIG_INET_DIAG_DESTROY");
    }
    conntrack::dump(&mut netlink, |_, _| false, |_, _, _| {})?;
    // The node may have no pod yet.
    enter(Path::new("/proc/thread-self/ns/net"))?;
    for pod in namespaces(netns_dir)? {
        if enter(&pod)? {
            break;
        }
    }
    Ok(())
}

/// Reads the numbers in a file under `/proc/sys/net`.
fn sysctl<T: std::str::FromStr, const N: usize>(name: &str) -> Result<[T; N]> {
    let path = format!("/proc/sys/net/{name}");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let numbers: Vec<T> = text.split_whitespace().flat_map(str::parse).collect();
    (numbers.try_into().ok()).with_context(|| format!("{path} has the unexpected value {text:?}"))
}

/// A request to remove one object. The bindings have the payloads, but not these message types.
struct Removal<'a>(Protocol, &'a [u8]);

impl Removal<'_> {
    /// Returns `false` if the object is gone, or another has taken its place.
    fn send(&self, netlink: &mut NetlinkSocket) -> io::Result<bool> {
        use ErrorKind::{NotFound, StaleNetworkFileHandle};
        match netlink.request(self)?.recv_ack().map_err(io::Error::from) {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.kind(), NotFound | StaleNetworkFileHandle) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl NetlinkRequest for Removal<'_> {
    type ReplyType<'buf> = ();

    fn protocol(&self) -> Protocol {
        self.0
    }

    fn flags(&self) -> u16 {
        0
    }

    fn payload(&self) -> &[u8] {
        self.1
    }

    fn decode_reply(_: &[u8]) -> Self::ReplyType<'_> {}
}

//! Gives each process on a machine a /16 of loopback addresses, so that their clusters can use the same ports.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::RangeInclusive;

/// A socket on this port of a subnet's last host is the lock on the subnet.
const LOCK_PORT: u16 = 10_279;

/// Claims a free `127.OCTET.0.0/16` among `octets` until the process ends, and returns its octet. This needs all of
/// 127.0.0.0/8, as on Linux.
///
/// # Errors
/// If all of them are claimed, or the machine lacks the addresses.
pub fn claim_subnet(octets: RangeInclusive<u8>) -> io::Result<u8> {
    claim_with(octets, LOCK_PORT)
}

fn claim_with(octets: RangeInclusive<u8>, port: u16) -> io::Result<u8> {
    let mut octets = Vec::from_iter(octets);
    // The children of a process that has just ended may still use its subnet, so each starts elsewhere.
    let start = (std::process::id() as usize).checked_rem(octets.len());
    octets.rotate_left(start.unwrap_or_default());
    for octet in octets {
        match UdpSocket::bind((Ipv4Addr::new(127, octet, 255, 254), port)) {
            Ok(lock) => {
                std::mem::forget(lock);
                return Ok(octet);
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::AddrInUse,
        format!("other processes hold UDP port {port} in every loopback subnet"),
    ))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_claimed_subnet_is_not_given_out_again() {
        // A port of its own keeps this test apart from other runs.
        let other = UdpSocket::bind("127.250.255.254:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let claim = || claim_with(250..=252, port);
        let mut octets = [claim().unwrap(), claim().unwrap()];
        octets.sort_unstable();
        assert_eq!(octets, [251, 252]);
        assert_eq!(claim().unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}

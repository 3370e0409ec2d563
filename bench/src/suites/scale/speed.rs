//! Measures how much of the agents' work this machine can do. Cores differ twofold, and two vCPUs may share a core.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::machine::{cores, now};

const TRIAL: Duration = Duration::from_secs(1);
/// An agent spends its time on datagrams and on handshakes. This many take about as long as generating one key.
const DATAGRAMS_PER_ROUND: usize = 8;
/// The rounds a second of a reference core, which is about a recent server's.
const REFERENCE_ROUNDS: f64 = 20_000.0;

/// Returns the machine's speed in reference cores.
pub(super) fn measure() -> Result<f64> {
    let rounds = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..cores() as usize).map(|_| scope.spawn(work)));
        let results = threads.into_iter().map(|thread| thread.join());
        let results = results.map(|it| it.map_err(|_| anyhow!("the speed test panicked"))?);
        results.sum::<Result<f64>>()
    });
    Ok(rounds? / TRIAL.as_secs_f64() / REFERENCE_ROUNDS)
}

/// Returns the number of rounds in one trial.
fn work() -> Result<f64> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(socket.local_addr()?)?;
    let (began, mut rounds, mut datagram) = (now(), 0.0, [0; 100]);
    while began.elapsed() < TRIAL {
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        for _ in 0..DATAGRAMS_PER_ROUND {
            socket.send(&datagram)?;
            socket.recv(&mut datagram)?;
        }
        rounds += 1.0;
    }
    Ok(rounds)
}

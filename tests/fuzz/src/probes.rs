//! Fuzzes the datagrams of the pod-network probes.

use std::net::IpAddr;
use std::time::Duration;

use swimlet_podnet::analyzer::{self, Analyzer, Pod};
use swimlet_podnet::member::{self, Config, Member};
use swimlet_protocol::{MemberKey, Moment, Zone};

const MEMBERS: u8 = 3;

fn address(member: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, member])
}

/// Sends `bytes` to a member as a peer and as the leader, and to the leader as a member.
///
/// # Panics
/// If the datagram of one member leads to a finding.
pub fn probes(bytes: &[u8]) {
    let mut now = Moment::ORIGIN;
    let (me, from) = (MemberKey(1), MemberKey(2));
    let config = Config {
        key: me,
        address: address(1),
        generation: 1,
        seed: 0,
    };
    let (mut member, mut leader) = (Member::new(config, now), Analyzer::new(0, now));
    for index in 1..=MEMBERS {
        let Ok(node) = format!("n{index}").parse() else {
            return;
        };
        let pod = Pod {
            node,
            key: MemberKey(index.into()),
            zone: Zone::default(),
            address: Some(address(index)),
            host_answers: true,
        };
        leader.handle(now, analyzer::Input::Pod(pod));
    }
    // The member fetches the roster, so that it knows the sender.
    member.handle(now, member::Input::LeaderUp { relayed: false });
    while let Some(member::Output::SendLeader(bytes)) = member.poll() {
        leader.handle(now, analyzer::Input::Datagram { from: me, bytes });
    }
    while let Some(analyzer::Output::Send { bytes, .. }) = leader.poll() {
        member.handle(now, member::Input::LeaderDatagram(bytes));
    }
    assert_eq!(member.stats().members, u64::from(MEMBERS) - 1);
    let copy = || bytes.to_vec().into();
    for _ in 0..20 {
        now += Duration::from_secs(2);
        member.handle(
            now,
            member::Input::Datagram {
                from,
                bytes: copy(),
            },
        );
        member.handle(now, member::Input::LeaderDatagram(copy()));
        leader.handle(
            now,
            analyzer::Input::Datagram {
                from,
                bytes: copy(),
            },
        );
    }
    assert_eq!(leader.findings(), []);
}

//! Fuzzes the datagrams of the pod-network probes.

use std::net::IpAddr;
use std::time::Duration;

use swimlet_podnet::{
    Analyzer, AnalyzerInput, AnalyzerOutput, Member, MemberConfig, MemberInput, MemberOutput, Pod,
};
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
    let config = MemberConfig {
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
        leader.handle(now, AnalyzerInput::Pod(pod));
    }
    // The member fetches the roster, so that it knows the sender.
    member.handle(now, MemberInput::LeaderUp { relayed: false });
    while let Some(MemberOutput::SendLeader(bytes)) = member.poll() {
        leader.handle(now, AnalyzerInput::Datagram { from: me, bytes });
    }
    while let Some(AnalyzerOutput::Send { bytes, .. }) = leader.poll() {
        member.handle(now, MemberInput::LeaderDatagram(bytes));
    }
    assert_eq!(member.stats().members, u64::from(MEMBERS) - 1);
    let copy = || bytes.to_vec().into();
    for _ in 0..20 {
        now += Duration::from_secs(2);
        member.handle(
            now,
            MemberInput::Datagram {
                from,
                bytes: copy(),
            },
        );
        member.handle(now, MemberInput::LeaderDatagram(copy()));
        leader.handle(
            now,
            AnalyzerInput::Datagram {
                from,
                bytes: copy(),
            },
        );
    }
    assert_eq!(leader.findings(), []);
}

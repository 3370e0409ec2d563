//! How aggregators broadcast the judge's verdicts.

use std::time::Duration;

use swimlet_protocol::{MemberState, Role};

use super::SECOND;
use super::net::Net;
use crate::Input;
use crate::constants::{CONTACT_FRESH, DIFFER_AFTER, WORDS_AGAIN};

fn declare_down(net: &mut Net, subject: usize) {
    let verdict = Input::Verdict {
        subject: net.key(subject),
        generation: net.nodes[subject].record.generation,
        down: true,
    };
    net.input(0, verdict);
}

/// When a zone fails, one datagram per verdict and link would add up to 20,000.
#[test]
fn simultaneous_verdicts_are_batched_into_few_datagrams() {
    let mut net = Net::formed(61, 3, 117);
    let sent = |net: &Net| -> u64 { net.nodes.iter().map(|node| node.sent).sum() };
    let dead: Vec<_> = (80..120).collect();
    for &i in &dead {
        net.kill(i);
    }
    net.run(CONTACT_FRESH);
    let before = sent(&net);
    for &i in &dead {
        declare_down(&mut net, i);
        net.run(Duration::from_millis(10));
    }
    let known = net.run_until(SECOND, |net| {
        dead.iter()
            .all(|&i| net.disagreeing(i, MemberState::Down).is_empty())
    });
    assert!(known, "within a second");
    net.run(2 * SECOND);
    let each = (sent(&net) - before) / net.living().len() as u64;
    assert!(each < 60, "{each} datagrams each, in three seconds");
}

#[test]
fn a_lost_broadcast_is_repeated_without_a_sync() {
    let mut net = Net::formed(62, 3, 57);
    let receiver = 30;
    let is_observed_by_receiver = |net: &Net, i: usize| {
        let observers = net.nodes[0].mesh.observers_of(net.key(i));
        observers.contains(&net.key(receiver))
    };
    let dead = (40..60)
        .find(|&i| !is_observed_by_receiver(&net, i))
        .unwrap();
    net.kill(dead);
    net.run(CONTACT_FRESH);
    let aggregators = [0, 1, 2].map(|i| (i, receiver));
    assert_eq!(net.nodes[2].record.role, Role::Aggregator);
    net.datagrams_blocked.extend(aggregators);
    declare_down(&mut net, dead);
    net.run(SECOND);
    net.datagrams_blocked.clear();
    assert_eq!(net.disagreeing(dead, MemberState::Down), [receiver]);
    let (synced, remaining) = (net.synced, WORDS_AGAIN - SECOND + SECOND / 5);
    assert!(remaining > DIFFER_AFTER);
    assert!(net.run_until(remaining, |net| {
        net.disagreeing(dead, MemberState::Down).is_empty()
    }));
    assert_eq!(net.synced, synced);
}

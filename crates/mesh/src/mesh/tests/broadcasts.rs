//! How aggregators tell the mesh what the judge decided.

use std::time::Duration;

use swimlet_protocol::{MemberState, Role};

use super::SECOND;
use super::net::Net;
use crate::Input;
use crate::constants::{CONTACT_FRESH, DIFFER_AFTER, WORDS_AGAIN};

fn decide(net: &mut Net, subject: usize) {
    let verdict = Input::Verdict {
        subject: net.key(subject),
        generation: net.nodes[subject].record.generation,
        down: true,
    };
    net.input(0, verdict);
}

/// A zone's loss: each death told by itself to each link would be 20,000 datagrams.
#[test]
fn many_deaths_at_once_are_told_in_few_datagrams() {
    let mut net = Net::formed(61, 3, 117);
    let sent = |net: &Net| -> u64 { net.nodes.iter().map(|node| node.sent).sum() };
    let dead: Vec<_> = (80..120).collect();
    for &i in &dead {
        net.kill(i);
    }
    net.run(CONTACT_FRESH);
    let before = sent(&net);
    for &i in &dead {
        decide(&mut net, i);
        net.run(Duration::from_millis(10));
    }
    let known = net.run_until(SECOND, |net| {
        dead.iter()
            .all(|&i| net.who_differs(i, MemberState::Down).is_empty())
    });
    assert!(known, "within a second");
    net.run(2 * SECOND);
    let each = (sent(&net) - before) / net.living().len() as u64;
    assert!(each < 60, "{each} datagrams each, in three seconds");
}

/// Guards that a lost word costs no sync.
#[test]
fn who_missed_a_word_is_told_again() {
    let mut net = Net::formed(62, 3, 57);
    let deaf = 30;
    let watches = |net: &Net, i: usize| {
        let observers = net.nodes[0].mesh.observers_of(net.key(i));
        observers.contains(&net.key(deaf))
    };
    let dead = (40..60).find(|&i| !watches(&net, i)).unwrap();
    net.kill(dead);
    net.run(CONTACT_FRESH);
    let aggregators = [0, 1, 2].map(|i| (i, deaf));
    assert_eq!(net.nodes[2].record.role, Role::Aggregator);
    net.mute.extend(aggregators);
    decide(&mut net, dead);
    net.run(SECOND);
    net.mute.clear();
    assert_eq!(net.who_differs(dead, MemberState::Down), [deaf]);
    let (synced, rest) = (net.synced, WORDS_AGAIN - SECOND + SECOND / 5);
    assert!(rest > DIFFER_AFTER);
    assert!(net.run_until(rest, |net| {
        net.who_differs(dead, MemberState::Down).is_empty()
    }));
    assert_eq!(net.synced, synced);
}

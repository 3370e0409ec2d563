//! TCP checks of a kubelet's port, which completes TLS, only accepts, refuses, or stays silent.
//!
//! A check carries all of its state in its events.

use std::time::Duration;

use swimlet_protocol::{Moment, PortAnswer};

use crate::env::Env;
use crate::event::{Event, PortCheck, ProcessEvent};
use crate::host::{KUBELET_PORT, Stalled};
use crate::kubelet::Kubelets;
use crate::net::{Delivery, RTO};
use crate::record::NodeId;
use swimlet_scenario::{KubeletState, Port};

/// TCP's first retransmission timeout for a SYN (RFC 6298 §2).
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
/// The kubelet's CPU time for TLS and the response.
const TLS_WORK: Duration = Duration::from_millis(2);
/// The retransmissions that fit the longest timeout of a check, 3 s.
const RETRANSMITS_MAX: u32 = 2;

pub(crate) fn send_syn(env: &mut Env, kubelets: &Kubelets, check: PortCheck) {
    if env.now() >= check.deadline {
        // A stall delayed the SYN, and the prober has already timed out.
        return;
    }
    let prober = env.members.host(check.by.member);
    let Some(host) = env.hosts.at(check.address.ip()) else {
        return time_out(env, &check);
    };
    if prober == host {
        return receive_syn(env, kubelets, host, check);
    }
    if env.hosts.is_stalled(prober) {
        return stall(env, prober, check);
    }
    match env.delivery(prober, host, Port::Kubelet, None) {
        Delivery::Arrives(delay) => env.scheduler.after(delay, Event::Syn(host, check)),
        Delivery::Rejected(delay) => {
            finish(env, &check, PortAnswer::Refuses, env.now() + delay * 2)
        }
        Delivery::Lost | Delivery::TooLarge => retransmit(env, check),
    }
}

pub(crate) fn receive_syn(env: &mut Env, kubelets: &Kubelets, host: NodeId, check: PortCheck) {
    let prober = env.members.host(check.by.member);
    if prober != host && env.hosts.is_stalled(host) {
        return stall(env, host, check);
    }
    if !env.hosts.runs(host) {
        return retransmit(env, check);
    }
    let Delivery::Arrives(delay) = env.delivery(host, prober, Port::Kubelet, None) else {
        return retransmit(env, check);
    };
    let state = kubelets.state(host);
    if state == KubeletState::Dead || check.address.port() != KUBELET_PORT {
        return finish(env, &check, PortAnswer::Refuses, env.now() + delay);
    }
    if state == KubeletState::Hung || kubelets.is_frozen(host) {
        return finish(env, &check, PortAnswer::Accepts, check.deadline);
    }
    // SYN-ACK, the two flights of TLS 1.3, the request and its response.
    let mut at = env.now() + delay * 5 + TLS_WORK;
    for _ in 0..4 {
        let delivery = env.delivery(host, prober, Port::Kubelet, None);
        if !matches!(delivery, Delivery::Arrives(_)) {
            at += RTO;
        }
    }
    let answer = if at < check.deadline {
        let names_node = check.node.as_ref() == Some(env.hosts.name(host));
        PortAnswer::Tls { names_node }
    } else {
        PortAnswer::Accepts
    };
    finish(env, &check, answer, at.min(check.deadline));
}

/// Delays a check at a stalled host. The prober's timeout keeps running.
fn stall(env: &mut Env, host: NodeId, check: PortCheck) {
    time_out(env, &check);
    env.hosts.stall(host, Stalled::PortCheck(check));
}

fn retransmit(env: &mut Env, mut check: PortCheck) {
    let at = env.now() + SYN_TIMEOUT * 2_u32.pow(check.retransmits);
    check.retransmits += 1;
    if at >= check.deadline || check.retransmits > RETRANSMITS_MAX {
        time_out(env, &check);
    } else {
        env.scheduler.at(at, Event::RetransmitSyn(check));
    }
}

fn time_out(env: &mut Env, check: &PortCheck) {
    finish(env, check, PortAnswer::Silent, check.deadline);
}

/// Delivers the result to the prober at `at`.
fn finish(env: &mut Env, check: &PortCheck, answer: PortAnswer, at: Moment) {
    let host = env.hosts.at(check.address.ip());
    let result = ProcessEvent::PortChecked {
        purpose: check.purpose,
        answer,
        host: host.filter(|_| answer != PortAnswer::Silent),
    };
    env.scheduler.at(at, Event::Process(check.by, result));
}

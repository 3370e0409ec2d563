//! Machines, their BMCs and the API objects, in steps of one second, with random faults.

use std::time::Duration;

use swimlet_fence::{
    Device, Evidence, Facts, Fence, Leader, Node, Other, Policy, Power, PowerOn, Ready, Record,
    Taint, Verdict,
};

use crate::faults::{Fault, Repairs};

/// The fastest boot, from power-on to the first pod.
const BOOT_S: i64 = 25;
/// A booting kubelet reports to the API server this long before it starts pods.
const REGISTER_S: i64 = 5;
/// How long a host is silent before the aggregators mark it.
const DETECTION_S: i64 = 5;

/// SplitMix64.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: i64) -> i64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as i64
    }

    pub(crate) fn one_in(&mut self, n: i64) -> bool {
        self.below(n) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as i64) as usize]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Bmc {
    #[default]
    Working,
    Silent,
    /// It accepts commands and does nothing.
    Stuck,
}

/// The machine. The fencer sees none of this directly.
#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) on_since: Option<i64>,
    pub(crate) boots: u32,
    pub(crate) cut_off: bool,
    /// When it was shut down on purpose, unless it has answered since.
    pub(crate) shut_down_at: Option<i64>,
    pub(crate) bmc: Bmc,
    /// The outlet of one of its two power supplies is off, and the other's PDU is silent.
    outlet_off: bool,
    /// It is a virtual machine that is suspended: it is silent, and its device reports `Off`.
    pub(crate) suspended: bool,
    /// When an accepted command will cut the power.
    pub(crate) off_at: Option<i64>,
    pub(crate) last_answer: i64,
    /// The UID of the pod that it runs.
    pub(crate) runs_pod: Option<u64>,
    /// What is wrong with it while it answers, and since when.
    pub(crate) fault: Option<(Fault, i64)>,
    pub(crate) fault_survives_reboot: bool,
    /// node-problem-detector does not start again after a reboot, so its condition stays as it is.
    pub(crate) keeps_condition: bool,
}

/// A node's objects in the API server.
#[derive(Debug)]
pub(crate) struct Objects {
    pub(crate) uid: u64,
    pub(crate) node: Node,
    pub(crate) node_version: u64,
    pub(crate) fence: Option<Fence>,
    /// Stands for the fence's UID.
    pub(crate) fence_uid: u64,
    pub(crate) fence_version: u64,
    pub(crate) record: Record,
    /// A node is cordoned only while it is in service.
    pub(crate) cordoned: bool,
    pub(crate) being_removed: bool,
    /// The onset of the stale condition for which the power was cut, and the boots until then.
    pub(crate) cut_for: Option<(i64, u32)>,
    pub(crate) confirmed_off: Option<(i64, i64)>,
    unfence: Option<i64>,
    pub(crate) pod: Option<u64>,
    pub(crate) attached_until: i64,
    /// The onset of node-problem-detector's condition.
    pub(crate) problem: Option<i64>,
    /// When the Node was deleted. A finalizer keeps it for a while.
    pub(crate) deleted_at: Option<i64>,
    /// When the fence last cut the power of the host while it answered.
    pub(crate) repaired_at: Option<i64>,
}

pub(crate) struct World {
    pub(crate) now: i64,
    pub(crate) random: Random,
    pub(crate) hosts: Vec<Host>,
    pub(crate) api: Vec<Objects>,
    /// Node `n` is in pool `n % 2`.
    pub(crate) policies: [Policy; 2],
    pub(crate) read_only: bool,
    /// What the BMCs are. A hypervisor's command returns only when the machine is off.
    pub(crate) evidence: Evidence,
    /// The BMCs report `Off` as soon as they accept a command.
    reports_early: bool,
    pub(crate) paused: bool,
    pub(crate) circuit_breaker: bool,
    pub(crate) leader_down: bool,
    /// The leader has too few verifiers to tell.
    pub(crate) undecided: bool,
    /// `None` if the policies neither repair nor delete nodes.
    pub(crate) repairs: Option<Repairs>,
    pub(crate) has_routine_work: bool,
}

impl Host {
    pub(crate) fn runs(&self, now: i64) -> bool {
        self.on_since.is_some_and(|since| now - since >= BOOT_S)
    }

    pub(crate) fn power_on(&mut self, now: i64) {
        self.suspended = false;
        if self.on_since.is_none() {
            self.on_since = Some(now);
            self.boots += 1;
            if !self.keeps_condition {
                let fault = self.fault.filter(|_| self.fault_survives_reboot);
                self.fault = fault.map(|(fault, _)| (fault, now));
            }
        }
    }

    pub(crate) fn power_off(&mut self) {
        (self.on_since, self.off_at, self.runs_pod) = (None, None, None);
        self.suspended = false;
    }
}

impl Objects {
    fn new(index: usize) -> Self {
        Self {
            uid: 0,
            node: Node {
                name: format!("n{index}"),
                ready: Ready::True,
                heartbeat: String::new(),
                boot_id: "0".to_owned(),
                taint: Taint::default(),
                held: false,
                in_maintenance: false,
                control_plane: index < 3,
                quorum_without_it: true,
                has_pods: false,
                has_attachments: false,
            },
            node_version: 0,
            fence: None,
            fence_uid: 0,
            fence_version: 0,
            record: Record::default(),
            cordoned: false,
            being_removed: false,
            cut_for: None,
            confirmed_off: None,
            unfence: None,
            pod: None,
            attached_until: 0,
            problem: None,
            deleted_at: None,
            repaired_at: None,
        }
    }

    fn delete_fence(&mut self) {
        (self.fence, self.confirmed_off, self.unfence) = (None, None, None);
        self.repaired_at = None;
        (self.record, self.cut_for) = (Record::default(), None);
        self.fence_uid += 1;
        self.fence_version += 1;
    }

    /// Replaces the Node by a new one of the same name.
    pub(crate) fn register_again(&mut self, index: usize) {
        self.delete_fence();
        (self.uid, self.pod) = (self.uid + 1, None);
        (self.problem, self.deleted_at) = (None, None);
        (self.cordoned, self.being_removed) = (false, false);
        self.node = Node {
            ready: Ready::False,
            ..Self::new(index).node
        };
        self.node_version += 1;
    }
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let size = 5 + random.below(4) as usize;
        let policies = ["even", "odd"].map(|name| Policy {
            name: name.to_owned(),
            enforce: !random.one_in(8),
            max_fenced: random.pick(&[1, 1, 2, 3]),
            cooldown_s: random.pick(&[0, 0, 30]),
            power_off_delay: Duration::from_secs(random.pick(&[0, 10, 60])),
            longest_timeout_s: 20,
            power_on: random.pick(&[PowerOn::Never, PowerOn::AfterPowerOff, PowerOn::Always]),
            repeat_limit: random.pick(&[1, 3, 32]),
            repeat_window_s: 600,
        });
        let host = |_| Host {
            on_since: Some(-BOOT_S),
            ..Host::default()
        };
        Self {
            now: 0,
            hosts: (0..size).map(host).collect(),
            api: (0..size).map(Objects::new).collect(),
            policies,
            read_only: random.one_in(6),
            evidence: random.pick(&[
                Evidence::Machine,
                Evidence::Machine,
                Evidence::OffOrSuspended { accepted: false },
            ]),
            reports_early: random.one_in(2),
            paused: false,
            circuit_breaker: false,
            leader_down: false,
            undecided: false,
            repairs: None,
            has_routine_work: seed % 2 == 1,
            random,
        }
    }

    /// Advances the machines, their kubelets and the aggregators by one second.
    pub(crate) fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        for (host, api) in self.hosts.iter_mut().zip(&mut self.api) {
            if host.off_at.is_some_and(|at| at <= now) {
                host.power_off();
            }
            if host.runs(now + REGISTER_S) && !host.cut_off && !host.suspended {
                (host.last_answer, host.shut_down_at) = (now, None);
                let fault = host
                    .fault
                    .filter(|_| host.runs(now) || host.keeps_condition);
                if let Some((Fault::DeadKubelet | Fault::NoApiServer, since)) = fault {
                    if now - since >= 40 && matches!(api.node.ready, Ready::True | Ready::False) {
                        api.node.ready = self.random.pick(&[Ready::Unknown, Ready::Marked]);
                        api.node_version += 1;
                    }
                    continue;
                }
                api.problem = fault
                    .filter(|(kind, _)| *kind == Fault::Problem)
                    .map(|(_, onset)| onset);
                let ready =
                    if host.runs(now) && fault.is_none_or(|(kind, _)| kind == Fault::Problem) {
                        Ready::True
                    } else {
                        Ready::False
                    };
                // The kubelet reverts a mark only in its next status loop.
                if now % 10 == 0 || ready == Ready::False || api.node.ready == Ready::False {
                    api.node.ready = ready;
                    api.node.heartbeat = now.to_string();
                    api.node.boot_id = host.boots.to_string();
                    api.node_version += 1;
                }
                let is_schedulable = !api.node.taint.ours && !api.cordoned;
                if api.node.ready == Ready::True && is_schedulable && api.pod.is_none() {
                    api.pod = Some(now as u64);
                }
                host.runs_pod = api.pod.filter(|_| host.runs(now));
            } else if now - host.last_answer >= DETECTION_S
                && matches!(api.node.ready, Ready::True | Ready::False)
            {
                let by_kubernetes = self.random.one_in(3);
                api.node.ready = if by_kubernetes {
                    Ready::Unknown
                } else {
                    Ready::Marked
                };
                api.node_version += 1;
            }
        }
    }

    /// Injects one fault, repair or operator's action.
    pub(crate) fn disturb(&mut self) {
        let (now, random) = (self.now, &mut self.random);
        let index = random.below(self.hosts.len() as i64) as usize;
        let (host, api) = (&mut self.hosts[index], &mut self.api[index]);
        let episode = api.fence.as_ref().map(|fence| fence.episode);
        // An operator keeps a confirmed machine from booting unseen until the confirmation expires.
        let promised = api.confirmed_off.is_some_and(|(_, at)| now - at <= 310);
        match random.below(31) {
            0..=2 => host.power_off(),
            3..=6 => host.cut_off |= host.runs(now) || !promised,
            7..=9 => host.cut_off = false,
            10..=13 if !(promised && host.cut_off) => host.power_on(now),
            14..=16 => host.bmc = random.pick(&[Bmc::Working, Bmc::Silent, Bmc::Stuck]),
            17 => host.outlet_off = !host.outlet_off,
            18..=20 if host.on_since.is_none() => {
                api.confirmed_off = episode.map(|episode| (episode, now));
                api.fence_version += 1;
            }
            // A fence that an operator ends forgets its command, and would believe an early `Off`.
            21..=23 if self.reports_early && host.off_at.is_some() => {}
            21 if random.one_in(3) => {
                api.unfence = episode;
                api.fence_version += 1;
            }
            22 if random.one_in(3) => api.delete_fence(),
            23 if random.one_in(3) => api.register_again(index),
            // The kubelet forges swimlet's mark.
            24 if host.last_answer == now => {
                api.node.ready = Ready::Marked;
                api.node_version += 1;
            }
            25 => api.node.held = random.one_in(3),
            26 => api.node.in_maintenance = random.one_in(3),
            27 => (self.paused, self.circuit_breaker) = (random.one_in(6), random.one_in(6)),
            28 => (self.leader_down, self.undecided) = (random.one_in(6), random.one_in(6)),
            29 => {
                api.node.taint.foreign = random.one_in(4);
                api.node_version += 1;
            }
            30 if self.evidence != Evidence::Machine => host.suspended = host.runs(now),
            _ => {}
        }
    }

    /// Does what an operator is told to do about a fence without proof.
    pub(crate) fn confirm_off(&mut self, index: usize) {
        let api = &mut self.api[index];
        api.confirmed_off = api.fence.as_ref().map(|fence| (fence.episode, self.now));
        api.fence_version += 1;
    }

    /// Ends every fault except for those of the machines.
    pub(crate) fn calm(&mut self) {
        (self.paused, self.circuit_breaker, self.leader_down) = (false, false, false);
        self.undecided = false;
        for (host, api) in self.hosts.iter_mut().zip(&mut self.api) {
            (host.bmc, host.outlet_off) = (Bmc::Working, false);
            (api.node.held, api.node.in_maintenance) = (false, false);
            api.node.taint.foreign = false;
        }
    }

    pub(crate) fn repair_machines(&mut self) {
        for host in &mut self.hosts {
            (host.cut_off, host.fault) = (false, None);
            host.power_on(self.now);
        }
    }

    pub(crate) fn read_power(&self, index: usize) -> Vec<(Device, Evidence)> {
        let host = &self.hosts[index];
        let early = self.reports_early && host.off_at.is_some();
        let bmc = match (host.bmc, host.on_since) {
            (Bmc::Silent, _) => Power::Unknown,
            (_, Some(_)) if !host.suspended && !early => Power::On,
            _ => Power::Off,
        };
        let outlet = if host.outlet_off {
            Power::Off
        } else {
            Power::Unknown
        };
        let device = |method: &str, power, can_switch| Device {
            method: method.to_owned(),
            power,
            can_switch,
            timeout_s: 20,
        };
        vec![
            (device("pdu-a", outlet, false), Evidence::Feeds),
            (device("pdu-b", Power::Unknown, false), Evidence::Feeds),
            (device("bmc", bmc, !self.read_only), self.evidence),
        ]
    }

    pub(crate) fn quorum_without(&self, index: usize) -> bool {
        let ready = |n: &usize| *n != index && self.api[*n].node.ready == Ready::True;
        (0..3).filter(ready).count() >= 2
    }

    /// Returns the facts, without those that a fencer keeps in memory.
    pub(crate) fn facts(&self, index: usize) -> Facts {
        let api = &self.api[index];
        let silent = self.now - self.hosts[index].last_answer;
        let leader = Leader {
            verdict: match silent {
                0 => Verdict::Running,
                1..DETECTION_S => Verdict::Undecided,
                _ if self.undecided => Verdict::Undecided,
                _ => Verdict::Unreachable,
            },
            host: self.diagnose(index),
            last_answer: Some(Duration::from_secs(silent as u64)),
            paused: self.paused,
            circuit_breaker: self.breaker_blocks(),
        };
        let others = self.api.iter().enumerate().filter_map(|(n, other)| {
            let fence = other.fence.as_ref().filter(|_| n != index)?;
            Some(Other {
                name: other.node.name.clone(),
                phase: fence.phase,
                same_pool: n % 2 == index % 2,
                control_plane: other.node.control_plane,
                last_start: fence.start_times.last().copied(),
            })
        });
        Facts {
            now: self.now,
            watched: Duration::ZERO,
            since_command: None,
            node: Node {
                quorum_without_it: self.quorum_without(index),
                has_pods: api.pod.is_some(),
                has_attachments: self.now < api.attached_until,
                ..api.node.clone()
            },
            policy: Ok(self.policies[index % 2].clone()),
            leader: (!self.leader_down).then_some(leader),
            others: others.collect(),
            readings: None,
            confirmed_off: api.confirmed_off,
            unfence: api.unfence,
            circumstances: self.circumstances(index),
            health: self.health(index),
            deletion: self.deletion(index),
        }
    }
}

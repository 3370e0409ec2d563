//! The faults of hosts that still answer, and the replacement of deleted nodes.

use swimlet_fence::{Deletion, Health, Host, Peer, Ready, Reservation, Symptom};

use crate::seconds;
use crate::world::World;

/// The node on which each fencer runs.
pub(crate) const FENCER_HOSTS: [usize; 2] = [3, 4];
pub(crate) const DURATION_S: i64 = 60;
pub(crate) const DELETE_AFTER_S: i64 = 40;
pub(crate) const DELETE_INTERVAL_S: i64 = 300;
/// How long a finalizer keeps a deleted Node.
const FINALIZER_S: i64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The kubelet reports `Ready=False`.
    HungRuntime,
    /// node-problem-detector reports a condition, and the node stays Ready.
    Problem,
    DeadKubelet,
    NoApiServer,
    /// The kubelet reports `Ready=False`, and says why.
    ShuttingDown,
}

pub(crate) struct Repairs {
    /// The mean time between other disturbances. A repair needs minutes without one.
    pub(crate) calm_s: i64,
    deletes: bool,
    may_delete: bool,
    /// By pool: the time, the node and its UID of the latest reservation.
    pub(crate) reserved: [Option<(i64, usize, u64)>; 2],
    pub(crate) policy_versions: [u64; 2],
    /// By pool: when a Node was last deleted.
    pub(crate) deleted_at: [Option<i64>; 2],
}

impl World {
    pub(crate) fn with_repairs(seed: u64) -> Self {
        let mut world = Self::new(seed);
        world.repairs = Some(Repairs {
            calm_s: world.random.pick(&[3, 15, 60]),
            deletes: world.random.one_in(2),
            may_delete: !world.random.one_in(6),
            reserved: [None; 2],
            policy_versions: [0; 2],
            deleted_at: [None; 2],
        });
        world
    }

    /// Replaces the machines of deleted Nodes, and begins or ends a fault.
    pub(crate) fn tick_repairs(&mut self, faulty: bool) {
        let (now, random) = (self.now, &mut self.random);
        for (index, (host, api)) in self.hosts.iter_mut().zip(&mut self.api).enumerate() {
            if api.deleted_at.is_some_and(|at| now - at >= FINALIZER_S) {
                api.register_again(index);
                host.fault = None;
                host.power_on(now);
            }
        }
        if self.repairs.is_none() || !faulty || !random.one_in(100) {
            return;
        }
        let index = random.below(self.hosts.len() as i64) as usize;
        let host = &mut self.hosts[index];
        let fault = random.pick(&[
            Fault::HungRuntime,
            Fault::Problem,
            Fault::DeadKubelet,
            Fault::NoApiServer,
            Fault::ShuttingDown,
        ]);
        let begins = host.fault.is_none() && host.runs(now) && host.last_answer == now;
        host.fault = begins.then_some((fault, now));
        host.fault_survives_reboot = random.one_in(4);
        host.keeps_condition = self.has_routine_work && fault == Fault::Problem;
        // The kubelet reports the end of a fault before the fencer reads the Node again.
        let api = &mut self.api[index];
        if !begins && host.last_answer == now && host.runs(now) {
            (api.node.ready, api.problem) = (Ready::True, None);
            api.node.heartbeat = now.to_string();
            api.node_version += 1;
        }
    }

    /// What the leader says about the host.
    pub(crate) fn diagnose(&self, index: usize) -> Host {
        let host = &self.hosts[index];
        match host.fault {
            _ if host.last_answer != self.now => Host::Unknown,
            // The agent's own check of the API server may pass while the kubelet's requests fail.
            Some((Fault::NoApiServer, _)) if self.undecided => Host::Unknown,
            Some((Fault::NoApiServer, _)) => Host::CutOffFromApi,
            Some((Fault::DeadKubelet, since)) if self.now - since >= 50 => Host::KubeletDown,
            _ => Host::KubeletRuns,
        }
    }

    /// The node's unhealthy conditions that a policy repairs, each with its onset.
    fn conditions(&self, index: usize) -> impl Iterator<Item = (&'static str, Option<i64>)> {
        let api = &self.api[index];
        let onset = self.hosts[index].fault.map(|(_, onset)| onset);
        let ready = match api.node.ready {
            Ready::True => None,
            Ready::False => Some(("Ready=False", onset)),
            Ready::Marked | Ready::Unknown => Some(("Ready=Unknown", onset)),
        };
        let problem = api.problem.map(|at| ("KernelDeadlock=True", Some(at)));
        ready
            .into_iter()
            .chain(problem)
            .filter(|_| self.repairs.is_some())
    }

    pub(crate) fn has_symptoms(&self, index: usize) -> bool {
        self.conditions(index).next().is_some()
    }

    pub(crate) fn symptoms(&self, index: usize) -> Vec<Symptom> {
        let symptom = |(condition, onset): (&str, Option<i64>)| Symptom {
            condition: condition.to_owned(),
            onset: format!("{condition}/{onset:?}"),
            duration: seconds(DURATION_S),
        };
        self.conditions(index).map(symptom).collect()
    }

    /// The other nodes of the node's pool.
    pub(crate) fn peers(&self, index: usize) -> impl Iterator<Item = usize> {
        let pool = (index % 2..self.api.len()).step_by(2);
        pool.filter(move |other| *other != index)
    }

    pub(crate) fn health(&self, index: usize) -> Health {
        let symptoms = self.symptoms(index);
        if symptoms.is_empty() {
            return Health::default();
        }
        let peer = |other: usize| {
            if self.is_excused(other) {
                Peer::excused(self.api[other].fence.clone())
            } else {
                Peer {
                    matches: self.has_symptoms(other),
                    ready: self.api[other].node.ready == Ready::True,
                    fence: self.api[other].fence.clone(),
                }
            }
        };
        let fault = self.hosts[index].fault.map(|(fault, _)| fault);
        Health {
            symptoms,
            joining_or_leaving: fault == Some(Fault::ShuttingDown),
            peers: self.peers(index).map(peer).collect(),
            ..Health::default()
        }
    }

    pub(crate) fn policy_version(&self, index: usize) -> u64 {
        let repairs = self.repairs.as_ref();
        repairs.map_or(0, |repairs| repairs.policy_versions[index % 2])
    }

    pub(crate) fn deletion(&self, index: usize) -> Deletion {
        let Some(repairs) = &self.repairs else {
            return Deletion::default();
        };
        let api = &self.api[index];
        Deletion {
            after_s: repairs.deletes.then_some(DELETE_AFTER_S),
            interval_s: DELETE_INTERVAL_S,
            released_for_s: 0,
            permitted: repairs.may_delete,
            has_begun: api.deleted_at.is_some(),
            last: repairs.reserved[index % 2].map(|(time, node, uid)| Reservation {
                time,
                of_this_node: (node, uid) == (index, api.uid),
            }),
        }
    }
}

//! A member's process without its I/O: the SWIM member, frames waiting for a link, verification,
//! and the authorization of verification requests.

mod messages;
mod unsent;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use swimlet_mesh::{Commons, Input as MeshInput, Mesh, Output as MeshOutput};
use swimlet_protocol::{
    ClusterId, Few, Frame, Identity, MemberKey, MemberRecord, Moment, PortAnswer, ProbeOutcome,
    Role, Verified,
};

use crate::baseline::KubeletPort;
use crate::verifier::{self, Subject, Verifier};
pub(crate) use messages::Stats;
pub use messages::{Event, Input, Output};
use unsent::Unsent;

/// The maximum number of verification probes in flight: one per subject of each concurrent request
/// on an aggregator.
const PROBES_MAX: usize = verifier::REQUESTS_MAX_AGGREGATOR * swimlet_protocol::SUBJECTS_MAX;
/// The capacity of the output queue. The caller drains it after each input, and one input makes the
/// mesh emit a few hundred outputs at most.
const OUTPUTS_MAX: usize = 65_536;

/// A mesh member with its verifier, for an agent or an aggregator. The roles differ in what the
/// owner does with the [`Event`]s.
pub struct Member {
    cluster: ClusterId,
    role: Role,
    mesh: Mesh,
    verifier: Verifier,
    /// The verifier's cached wake-up time; `None` while it may have outputs.
    verifier_wake: Option<Moment>,
    /// The members with an established link, and the role in their certificate.
    links: Few<MemberKey, Role>,
    unsent: Unsent,
    /// For each running probe, when its subject had last answered before it.
    contacts: BTreeMap<u64, Option<Moment>>,
    /// The version of the mesh's subject list that the verifier last received.
    subjects_version: u64,
    outputs: VecDeque<Output>,
    stats: Stats,
}

impl Member {
    /// Creates a member that knows no peers yet.
    #[must_use]
    pub fn new(now: Moment, config: swimlet_mesh::Config) -> Self {
        Self::with_mesh(now, config, Mesh::new)
    }

    /// Creates one of many members in this process, like [`Mesh::sharing`].
    #[must_use]
    pub fn sharing(now: Moment, config: swimlet_mesh::Config, commons: &Commons) -> Self {
        Self::with_mesh(now, config, |now, config| {
            Mesh::sharing(now, config, commons)
        })
    }

    /// Like [`Member::sharing`], with some of the mesh's safeguards disabled, for tests.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn switched(
        now: Moment,
        config: swimlet_mesh::Config,
        commons: &Commons,
        switches: swimlet_mesh::Switches,
    ) -> Self {
        Self::with_mesh(now, config, |now, config| {
            Mesh::sharing(now, config, commons).with_switches(switches)
        })
    }

    /// Like [`Member::switched`], but starts in a formed mesh, like [`Mesh::with_members`].
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn with_members(
        now: Moment,
        config: swimlet_mesh::Config,
        members: &swimlet_mesh::Roster,
        switches: swimlet_mesh::Switches,
    ) -> Self {
        Self::with_mesh(now, config, |now, config| {
            Mesh::with_members(now, config, members).with_switches(switches)
        })
    }

    fn with_mesh(
        now: Moment,
        config: swimlet_mesh::Config,
        mesh: impl FnOnce(Moment, swimlet_mesh::Config) -> Mesh,
    ) -> Self {
        let cluster = config.cluster.clone();
        let role = config.me.role;
        let verifier = Verifier::new(now, role);
        Self {
            cluster,
            role,
            mesh: mesh(now, config),
            verifier_wake: Some(verifier.next_wake()),
            verifier,
            links: Few::new(),
            unsent: Unsent::default(),
            contacts: BTreeMap::new(),
            subjects_version: 0,
            outputs: VecDeque::new(),
            stats: Stats::default(),
        }
    }

    /// Handles one input. `now` must not go backwards.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Mesh(input) => self.on_mesh_input(now, input),
            Input::Send { to, frame } => self.send_or_dial(now, to, frame),
            Input::SendIfLinked { to, frame } => {
                if self.links.contains_key(&to) {
                    self.push_output(Output::Send { to, frame });
                }
            }
            Input::Verdict { subject, down } => {
                if let Some(known) = self.mesh.member(subject) {
                    let generation = known.record.generation;
                    let verdict = MeshInput::Verdict {
                        subject,
                        generation,
                        down,
                    };
                    self.mesh.handle(now, verdict);
                }
            }
            Input::Observers { subject } => {
                let observers = self.mesh.observers_of(subject);
                self.emit(Event::Observers { subject, observers });
            }
            Input::Verify(request) => {
                let by = self.key();
                let input = verifier::Input::Asked { by, request };
                self.feed_verifier(now, input);
            }
            Input::Sweep(ports) => self.feed_verifier(now, verifier::Input::Sweep(ports)),
            Input::Checked { token, answer } => {
                let checked = verifier::Input::Checked { token, answer };
                self.feed_verifier(now, checked);
            }
            Input::Wake => self.wake(now),
        }
        self.drain(now);
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() && self.outputs.capacity() > 0 {
            // Frees the buffer, as the mesh does: it would be out of the CPU cache by its next use.
            self.outputs = VecDeque::new();
        }
        output
    }

    /// Returns the latest time at which to send [`Input::Wake`]. Deliver pending packets first.
    #[must_use]
    pub fn next_wake(&self) -> Moment {
        let due = self.verifier_due();
        self.mesh.next_wake().map_or(due, |wake| wake.min(due))
    }

    /// Returns the SWIM state machine.
    #[must_use]
    pub const fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Returns the member's verifier.
    #[must_use]
    pub const fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// This member's own key.
    #[must_use]
    pub fn key(&self) -> MemberKey {
        self.mesh.key()
    }

    /// Returns a snapshot of all other members, for an owner that lost events.
    #[must_use]
    pub fn census(&self) -> Event {
        let entry = |member: swimlet_mesh::Member| (member.record, member.key, member.state);
        Event::Members(self.mesh.members().map(entry).collect())
    }

    /// Returns a snapshot of the member's counters.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        Stats {
            unsent_dropped: self.unsent.dropped(),
            ..self.stats
        }
    }

    fn on_mesh_input(&mut self, now: Moment, input: MeshInput) {
        match input {
            MeshInput::Frame { from, frame } => self.on_frame(now, from, frame),
            MeshInput::LinkUp {
                peer,
                addresses_seen,
            } => self.on_link_up(now, peer, addresses_seen),
            MeshInput::LinkDown { peer } => {
                self.links.remove(&peer);
                self.mesh.handle(now, MeshInput::LinkDown { peer });
            }
            MeshInput::DialFailed { peer } => {
                self.unsent.discard(peer);
                self.mesh.handle(now, MeshInput::DialFailed { peer });
            }
            other => self.mesh.handle(now, other),
        }
    }

    fn on_link_up(&mut self, now: Moment, peer: Identity, addresses_seen: SocketAddr) {
        let key = peer.key();
        self.links.insert(key, peer.role);
        self.emit(Event::Heard(key));
        let up = MeshInput::LinkUp {
            peer,
            addresses_seen,
        };
        self.mesh.handle(now, up);
        // The mesh's introduction must precede the queued frame.
        self.drain(now);
        if let Some(frame) = self.unsent.take(now, key) {
            self.push_output(Output::Send { to: key, frame });
        }
    }

    fn on_frame(&mut self, now: Moment, from: MemberKey, frame: Frame) {
        let by = from;
        // The role comes from the certificate of the link that delivered the frame.
        let from_aggregator = || self.links.get(&from) == Some(&Role::Aggregator);
        match frame {
            Frame::Verify(request) if from_aggregator() => {
                let input = verifier::Input::Asked { by, request };
                self.feed_verifier(now, input);
            }
            Frame::Verify(_) => self.emit(Event::Refused { by }),
            Frame::Verified(answers) => self.emit(Event::Verified { by, answers }),
            Frame::View(view) => {
                if from_aggregator() {
                    self.emit(Event::View { by, view });
                }
            }
            Frame::ProofRequest if from_aggregator() => self.emit(Event::ProofRequested { by }),
            Frame::ProofRequest => self.emit(Event::Refused { by }),
            Frame::Proof(proof) => self.emit(Event::Proof { by, proof }),
            Frame::Proofs(proofs) => {
                if from_aggregator() {
                    self.emit(Event::ProofsRelayed(proofs.into_vec()));
                }
            }
            frame => {
                // An agent that observes its aggregator sends no keepalives, so its reports count too.
                let is_periodic =
                    matches!(frame, Frame::Ack(_) | Frame::Probe(_) | Frame::Reports(_));
                if is_periodic && self.role == Role::Aggregator {
                    self.emit(Event::Heard(from));
                }
                self.mesh.handle(now, MeshInput::Frame { from, frame });
            }
        }
    }

    fn wake(&mut self, now: Moment) {
        if self.mesh.next_wake().is_some_and(|wake| wake <= now) {
            self.mesh.handle(now, MeshInput::Wake);
            // Deliver the mesh's probe results before the verifier times them out.
            self.drain(now);
            let version = self.mesh.subjects_version();
            if std::mem::replace(&mut self.subjects_version, version) != version {
                self.feed_verifier(now, verifier::Input::OtherSubjects);
            }
        }
        if self.verifier_due() <= now {
            self.feed_verifier(now, verifier::Input::Wake);
        }
    }

    fn send_or_dial(&mut self, now: Moment, to: MemberKey, frame: Frame) {
        if self.links.contains_key(&to) {
            self.push_output(Output::Send { to, frame });
            return;
        }
        let Some(known) = self.mesh.member(to) else {
            return;
        };
        if self.unsent.queue(now, to, frame) {
            let peer = self.identity(&known.record);
            let addresses = known.record.addresses.to_vec();
            self.push_output(Output::Dial { peer, addresses });
        }
    }

    fn identity(&self, record: &MemberRecord) -> Identity {
        Identity {
            cluster: self.cluster.clone(),
            role: record.role,
            name: record.name.clone(),
        }
    }

    /// Handles the outputs of the mesh and the verifier until both have none left.
    fn drain(&mut self, now: Moment) {
        loop {
            if let Some(output) = self.mesh.poll() {
                self.on_mesh_output(now, output);
            } else if let Some(output) = self.poll_verifier() {
                self.on_verifier_output(now, output);
            } else {
                return;
            }
        }
    }

    fn feed_verifier(&mut self, now: Moment, input: verifier::Input) {
        self.verifier_wake = None;
        self.verifier.handle(now, input);
    }

    /// The verifier is idle most of the time. Polling it then would cost a cache miss per packet.
    fn poll_verifier(&mut self) -> Option<verifier::Output> {
        if self.verifier_wake.is_some() {
            return None;
        }
        let output = self.verifier.poll();
        if output.is_none() {
            self.verifier_wake = Some(self.verifier.next_wake());
        }
        output
    }

    fn verifier_due(&self) -> Moment {
        self.verifier_wake
            .unwrap_or_else(|| self.verifier.next_wake())
    }

    fn on_mesh_output(&mut self, now: Moment, output: MeshOutput) {
        let output = match output {
            MeshOutput::Dial { peer, addresses } => {
                let Some(known) = self.mesh.member(peer) else {
                    return;
                };
                let peer = self.identity(&known.record);
                Output::Dial { peer, addresses }
            }
            MeshOutput::Close { peer } => Output::Close { peer },
            MeshOutput::Send { to, frame } => Output::Send { to, frame },
            MeshOutput::Join { address, request } => Output::Join { address, request },
            MeshOutput::Sync { to, request } => Output::Sync { to, request },
            MeshOutput::SyncReply { token, parts } => Output::SyncReply { token, parts },
            MeshOutput::Probed { token, outcome, .. } => {
                let contact_before = self.contacts.remove(&token).flatten();
                self.on_probe_result(now, token, outcome, contact_before);
                return;
            }
            MeshOutput::Event(event) => Output::Event(Event::Mesh(event)),
        };
        self.push_output(output);
    }

    fn on_verifier_output(&mut self, now: Moment, output: verifier::Output) {
        match output {
            verifier::Output::ProbeAgent { token, subject } => {
                if self.mesh.member(subject).is_none() {
                    self.on_probe_result(now, token, ProbeOutcome::NoStatement, None);
                    return;
                }
                // Evicts the oldest entry, whose probe the mesh never completed.
                if self.contacts.len() >= PROBES_MAX {
                    self.contacts.pop_first();
                }
                let contact = self.mesh.last_contact(subject);
                self.contacts.insert(token, contact);
                let probe = MeshInput::ProbeNow { subject, token };
                self.mesh.handle(now, probe);
            }
            verifier::Output::CheckPort {
                token,
                port,
                of,
                limit,
            } => {
                let node = match of {
                    Subject::Agent(key) => {
                        let known = self.mesh.member(key);
                        let ports = known.iter().flat_map(|it| KubeletPort::all_of(&it.record));
                        if self.role == Role::Agent
                            && !ports.into_iter().any(|it| it.address == port)
                        {
                            self.stats.ports_refused += 1;
                            let answer = PortAnswer::Untried;
                            self.feed_verifier(now, verifier::Input::Checked { token, answer });
                            return;
                        }
                        known.map(|it| it.record.name.clone())
                    }
                    Subject::Node(name) => Some(name),
                };
                self.push_output(Output::CheckPort {
                    token,
                    port,
                    node,
                    limit,
                });
            }
            verifier::Output::Subjects => {
                let subjects = self.mesh.subjects().into_iter();
                let known = subjects.filter_map(|key| self.mesh.member(key));
                let ports = known.flat_map(|known| KubeletPort::all_of(&known.record));
                let subjects = verifier::Input::Subjects(ports.collect());
                self.feed_verifier(now, subjects);
            }
            verifier::Output::Answer { to, round, answers } => {
                let health = self.mesh.health();
                let answers = Verified {
                    round,
                    health,
                    answers,
                };
                if to == self.key() {
                    self.emit(Event::Verified { by: to, answers });
                } else {
                    self.send_or_dial(now, to, Frame::Verified(answers));
                }
            }
        }
    }

    fn on_probe_result(
        &mut self,
        now: Moment,
        token: u64,
        outcome: ProbeOutcome,
        contact_before: Option<Moment>,
    ) {
        let probed = verifier::Input::Probed {
            token,
            outcome,
            contact_before,
        };
        self.feed_verifier(now, probed);
    }

    fn emit(&mut self, event: Event) {
        self.push_output(Output::Event(event));
    }

    fn push_output(&mut self, output: Output) {
        if self.outputs.len() < OUTPUTS_MAX {
            self.outputs.push_back(output);
        } else {
            self.stats.outputs_dropped += 1;
        }
    }
}

#[cfg(test)]
mod tests;

//! A member's process without its I/O: the SWIM member, frames waiting for a link, verification,
//! and the authorization of verification requests.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimlet_mesh::{
    Commons, Event as MeshEvent, Input as MeshInput, Mesh, Output as MeshOutput, Roster,
};
use swimlet_protocol::frame::{Finding, PortAnswer, ProbeOutcome, Verified, Verify, View};
use swimlet_protocol::stream::{SyncPart, SyncRequest};
use swimlet_protocol::{
    ClusterId, Few, Frame, Identity, MemberKey, MemberRecord, MemberState, Moment, NodeName, Role,
};

use crate::baseline::KubeletPort;
use crate::verifier::{self, Subject, Verifier};

/// The maximum number of peers with a frame waiting for a link; it equals the dial queue of an
/// aggregator's transport. Only the newest frame per peer is kept, because older verification
/// requests are obsolete.
pub const UNSENT_MAX: usize = 4_096;
/// The maximum time that a frame waits for a link; after that its round is over.
pub const UNSENT_AGE_MAX: Duration = Duration::from_secs(2);
/// Probes for verification under way: one of each subject of all requests that an
/// aggregator works on at once.
const PROBES_MAX: usize = verifier::REQUESTS_MAX_AGGREGATOR * swimlet_protocol::frame::SUBJECTS_MAX;
/// Outputs waiting to be polled. Whoever drives the machine drains it after each input, to
/// which the mesh answers with a few hundred at most.
const OUTPUTS_MAX: usize = 65_536;

/// A mesh member with its verifier, for an agent or an aggregator. The roles differ in what the
/// owner does with the [`Event`]s.
pub struct Member {
    cluster: ClusterId,
    role: Role,
    mesh: Mesh,
    verifier: Verifier,
    /// When the verifier wakes next, as of its last word; `None` while it may have more to say.
    verifier_wake: Option<Moment>,
    /// Members to which a link stands, with the role in their certificate.
    links: Few<MemberKey, Role>,
    unsent: BTreeMap<MemberKey, (Moment, Frame)>,
    /// When the subject of each probe under way had answered last before it.
    contacts: BTreeMap<u64, Option<Moment>>,
    /// That of the mesh when the verifier was last told whom we watch.
    subjects_version: u64,
    outputs: VecDeque<Output>,
    stats: Stats,
}

/// An input to a member.
#[derive(Clone, Debug)]
pub enum Input {
    /// An input for the mesh: packets, links, seeds, self-reports or a graceful leave. Send
    /// verdicts with [`Input::Verdict`] instead; [`MeshInput::ProbeNow`] is for this state
    /// machine's internal use.
    Mesh(MeshInput),
    /// Send a frame, over a new link if there is none.
    Send {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// On aggregators: gossip the judge's verdict about a member, for its currently known
    /// generation.
    Verdict {
        /// The member that the verdict is about.
        subject: MemberKey,
        /// Whether the subject is down; false means that it is alive again.
        down: bool,
    },
    /// On aggregators: request a member's observers. Answered by [`Event::Observers`].
    Observers {
        /// The member whose observers are requested.
        subject: MemberKey,
    },
    /// On aggregators: run a verification request of the local judge. Answered by
    /// [`Event::Verified`] from this member.
    Verify(Verify),
    /// On aggregators: all kubelet ports in the cluster, to be checked periodically for the
    /// baseline.
    Sweep(Vec<KubeletPort>),
    /// The answer to [`Output::CheckPort`].
    Checked {
        /// The token of the check.
        token: u64,
        /// The result of the port check.
        answer: PortAnswer,
    },
    /// Time passed. Due at [`Member::next_wake`].
    Wake,
}

/// An action for the member's caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Establish a link to a member, as in [`MeshOutput::Dial`]. Nothing happens if one exists or
    /// is being established.
    Dial {
        /// The member to dial; the peer's certificate must match it.
        peer: Identity,
        /// The addresses to try, best first.
        addresses: Vec<SocketAddr>,
    },
    /// Close a link that is no longer needed.
    Close {
        /// The peer whose link to close.
        peer: MemberKey,
    },
    /// Send a datagram over the link to this member; without one it is lost.
    Send {
        /// The member to send the frame to.
        to: MemberKey,
        /// The frame to send.
        frame: Frame,
    },
    /// Dial an address and sync with the member there, as in [`MeshOutput::Join`].
    Join {
        /// The address to dial.
        address: SocketAddr,
        /// The sync request to send once connected.
        request: SyncRequest,
    },
    /// Open a sync stream to a member, as in [`MeshOutput::Sync`].
    Sync {
        /// The member to sync with.
        to: MemberKey,
        /// The sync request to send.
        request: SyncRequest,
    },
    /// Respond to a sync request, as in [`MeshOutput::SyncReply`].
    SyncReply {
        /// The ID of the stream that the request arrived on.
        token: u64,
        /// The parts of the response, in order.
        parts: Vec<SyncPart>,
    },
    /// Complete a TLS handshake with a kubelet port and request its health endpoint. Answered by
    /// [`Input::Checked`].
    CheckPort {
        /// The check's ID, to be echoed in the answer.
        token: u64,
        /// The kubelet address to check.
        port: SocketAddr,
        /// Which Node the served certificate should name; `None` if it is not known.
        node: Option<NodeName>,
        /// The timeout, measured from now. If it expires without an answer, the port is silent.
        limit: Duration,
    },
    /// An event for the member's owner.
    Event(Event),
}

/// An event that a member reports to its owner. An agent treats most as a sign that the mesh is
/// running; [`crate::Aggregator`] consumes all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An event from the mesh.
    Mesh(MeshEvent),
    /// A verifier answered.
    Verified {
        /// The verifier that answered.
        by: MemberKey,
        /// The verifier's results.
        answers: Verified,
    },
    /// A link to this member was established. Aggregators also get this event for its probes and
    /// acks.
    Heard(MemberKey),
    /// Another aggregator says how much of the cluster it sees.
    View {
        /// The aggregator that sent its view.
        by: MemberKey,
        /// The share of the cluster that it sees alive.
        view: View,
    },
    /// The answer to [`Input::Observers`].
    Observers {
        /// The member whose observers were requested.
        subject: MemberKey,
        /// The member's observers.
        observers: Vec<MemberKey>,
    },
    /// A verification request from a non-aggregator was refused. Only aggregators may make other
    /// members connect to ports.
    Refused {
        /// The member that sent the request.
        by: MemberKey,
    },
    /// A snapshot of all members from [`Member::census`], for an owner that lost events.
    Members(Vec<(Arc<MemberRecord>, MemberKey, MemberState)>),
}

/// The member's counters, in addition to [`swimlet_mesh::Stats`] and [`verifier::Stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Frames dropped because too many were waiting for a link.
    pub unsent_dropped: u64,
    /// Outputs dropped because the queue was full.
    pub outputs_dropped: u64,
    /// Requested port checks that were refused because no known kubelet serves there. Agents check
    /// no other ports, so a compromised aggregator cannot use them as port scanners.
    pub ports_refused: u64,
}

impl Event {
    /// Returns whether this is a failure report. Observers repeat those every second, so dropping
    /// one costs only that second.
    #[must_use]
    pub const fn is_repeated(&self) -> bool {
        matches!(self, Self::Mesh(MeshEvent::Claim(claim)) if matches!(claim.finding, Finding::Missed { .. }))
    }
}

impl Member {
    /// Creates a member that knows no peers yet.
    #[must_use]
    pub fn new(now: Moment, config: swimlet_mesh::Config) -> Self {
        Self::around(now, config, Mesh::new)
    }

    /// Creates one of many members in this process, like [`Mesh::sharing`].
    #[must_use]
    pub fn sharing(now: Moment, config: swimlet_mesh::Config, commons: &Commons) -> Self {
        Self::around(now, config, |now, config| {
            Mesh::sharing(now, config, commons)
        })
    }

    /// Like [`Member::sharing`], with some of the mesh's safeguards disabled, for tests.
    #[doc(hidden)]
    #[must_use]
    pub fn switched(
        now: Moment,
        config: swimlet_mesh::Config,
        commons: &Commons,
        switches: swimlet_mesh::Switches,
    ) -> Self {
        Self::around(now, config, |now, config| {
            Mesh::sharing(now, config, commons).with_switches(switches)
        })
    }

    /// Like [`Member::switched`], but starts in a formed mesh, like [`Mesh::with_members`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_members(
        now: Moment,
        config: swimlet_mesh::Config,
        members: &Roster,
        switches: swimlet_mesh::Switches,
    ) -> Self {
        Self::around(now, config, |now, config| {
            Mesh::with_members(now, config, members).with_switches(switches)
        })
    }

    fn around(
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
            unsent: BTreeMap::new(),
            contacts: BTreeMap::new(),
            subjects_version: 0,
            outputs: VecDeque::new(),
            stats: Stats::default(),
        }
    }

    /// Handles one input. `now` must not go backwards.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Mesh(input) => self.take(now, input),
            Input::Send { to, frame } => self.send_or_dial(now, to, frame),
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
                self.tell(Event::Observers { subject, observers });
            }
            Input::Verify(request) => {
                let by = self.key();
                let asked = verifier::Input::Asked { by, request };
                self.verify(now, asked);
            }
            Input::Sweep(ports) => self.verify(now, verifier::Input::Sweep(ports)),
            Input::Checked { token, answer } => {
                let checked = verifier::Input::Checked { token, answer };
                self.verify(now, checked);
            }
            Input::Wake => self.wake(now),
        }
        self.settle(now);
    }

    /// Returns the next output, if any. Drain the outputs after each [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() && self.outputs.capacity() > 0 {
            // As in the mesh's core: it would not be in the cache when it is needed again.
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
        self.stats
    }

    fn take(&mut self, now: Moment, input: MeshInput) {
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
                self.unsent.remove(&peer);
                self.mesh.handle(now, MeshInput::DialFailed { peer });
            }
            other => self.mesh.handle(now, other),
        }
    }

    fn on_link_up(&mut self, now: Moment, peer: Identity, addresses_seen: SocketAddr) {
        let key = peer.key();
        self.links.insert(key, peer.role);
        self.tell(Event::Heard(key));
        let up = MeshInput::LinkUp {
            peer,
            addresses_seen,
        };
        self.mesh.handle(now, up);
        // The core introduces us first.
        self.settle(now);
        if let Some((since, frame)) = self.unsent.remove(&key)
            && now.since(since) <= UNSENT_AGE_MAX
        {
            self.put(Output::Send { to: key, frame });
        }
    }

    fn on_frame(&mut self, now: Moment, from: MemberKey, frame: Frame) {
        let by = from;
        // By the certificate of the link that the frame came over.
        let by_aggregator = || self.links.get(&from) == Some(&Role::Aggregator);
        match frame {
            Frame::Verify(request) if by_aggregator() => {
                let asked = verifier::Input::Asked { by, request };
                self.verify(now, asked);
            }
            Frame::Verify(_) => self.tell(Event::Refused { by }),
            Frame::Verified(answers) => self.tell(Event::Verified { by, answers }),
            Frame::View(view) => {
                if by_aggregator() {
                    self.tell(Event::View { by, view });
                }
            }
            frame => {
                let answers = matches!(frame, Frame::Ack(_) | Frame::Probe(_));
                if answers && self.role == Role::Aggregator {
                    self.tell(Event::Heard(from));
                }
                self.mesh.handle(now, MeshInput::Frame { from, frame });
            }
        }
    }

    fn wake(&mut self, now: Moment) {
        if self.mesh.next_wake().is_some_and(|wake| wake <= now) {
            self.mesh.handle(now, MeshInput::Wake);
            // What the mesh found is told before the verifier gives up waiting for it.
            self.settle(now);
            let version = self.mesh.subjects_version();
            if std::mem::replace(&mut self.subjects_version, version) != version {
                self.verify(now, verifier::Input::OtherSubjects);
            }
        }
        if self.verifier_due() <= now {
            self.verify(now, verifier::Input::Wake);
        }
    }

    fn send_or_dial(&mut self, now: Moment, to: MemberKey, frame: Frame) {
        if self.links.contains_key(&to) {
            self.put(Output::Send { to, frame });
            return;
        }
        let Some(known) = self.mesh.member(to) else {
            return;
        };
        if asks_about_nobody(&frame)
            && let Some((_, waiting)) = self.unsent.get(&to)
            && !asks_about_nobody(waiting)
        {
            // What waits for the link will bring a sign of life too.
            return;
        }
        if self.unsent.len() >= UNSENT_MAX && !self.unsent.contains_key(&to) {
            self.stats.unsent_dropped += 1;
            return;
        }
        let peer = self.identity(&known.record);
        let addresses = known.record.addresses.to_vec();
        self.unsent.insert(to, (now, frame));
        self.put(Output::Dial { peer, addresses });
    }

    fn identity(&self, record: &MemberRecord) -> Identity {
        Identity {
            cluster: self.cluster.clone(),
            role: record.role,
            name: record.name.clone(),
        }
    }

    /// Lets both cores have what they ask of each other, until they ask nothing more.
    fn settle(&mut self, now: Moment) {
        loop {
            if let Some(output) = self.mesh.poll() {
                self.of_mesh(now, output);
            } else if let Some(output) = self.poll_verifier() {
                self.of_verifier(now, output);
            } else {
                return;
            }
        }
    }

    fn verify(&mut self, now: Moment, input: verifier::Input) {
        self.verifier_wake = None;
        self.verifier.handle(now, input);
    }

    /// The verifier rests most of the time, and is not looked at then: each look would be
    /// another fetch from memory for each packet.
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

    fn of_mesh(&mut self, now: Moment, output: MeshOutput) {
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
                self.probed(now, token, outcome, contact_before);
                return;
            }
            MeshOutput::Event(event) => Output::Event(Event::Mesh(event)),
        };
        self.put(output);
    }

    fn of_verifier(&mut self, now: Moment, output: verifier::Output) {
        match output {
            verifier::Output::ProbeAgent { token, subject } => {
                if self.mesh.member(subject).is_none() {
                    self.probed(now, token, ProbeOutcome::NoStatement, None);
                    return;
                }
                // The oldest is the one that the mesh never answered.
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
                            self.verify(now, verifier::Input::Checked { token, answer });
                            return;
                        }
                        known.map(|it| it.record.name.clone())
                    }
                    Subject::Node(name) => Some(name),
                };
                self.put(Output::CheckPort {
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
                self.verify(now, subjects);
            }
            verifier::Output::Answer { to, round, answers } => {
                let health = self.mesh.health();
                let answers = Verified {
                    round,
                    health,
                    answers,
                };
                if to == self.key() {
                    self.tell(Event::Verified { by: to, answers });
                } else {
                    self.send_or_dial(now, to, Frame::Verified(answers));
                }
            }
        }
    }

    fn probed(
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
        self.verify(now, probed);
    }

    fn tell(&mut self, event: Event) {
        self.put(Output::Event(event));
    }

    fn put(&mut self, output: Output) {
        if self.outputs.len() < OUTPUTS_MAX {
            self.outputs.push_back(output);
        } else {
            self.stats.outputs_dropped += 1;
        }
    }
}

/// Whether a frame asks for a sign of life alone.
fn asks_about_nobody(frame: &Frame) -> bool {
    matches!(frame, Frame::Verify(ask) if ask.subjects.is_empty())
}

#[cfg(test)]
mod tests;

//! Every constant of the mesh, with its reason.
//!
//! | constant | value | why |
//! | --- | --- | --- |
//! | [`OBSERVERS`] | 10 | Rapid (Suresh et al., ATC'18, §4.1): a random graph with ten observers each is an expander that survives 40 % of its members failing |
//! | [`ACCUSERS_MIN`] | 3 | with fewer, one compromised member and one that receives no packets could declare a live member Down |
//! | [`CONFIRMATIONS`] | 3 | Lifeguard's K (arXiv 1707.00788 §IV-B) |
//! | [`HEALTH_MAX`] | 8 | Lifeguard's S (§IV-A, table II) |
//!
//! Each other constant is explained where it is defined.

use std::time::Duration;

/// The number of observers of each member (Rapid, ATC'18, §4.1, K = 10).
pub(crate) const OBSERVERS: usize = 10;
/// The number of hash rings. Both neighbours on each ring are observers, so two members that share
/// a link probe each other over it. Using predecessors on ten rings would double the number of
/// links.
pub(crate) const RINGS: usize = OBSERVERS / 2;
/// The largest mesh in which every member probes every other. Each then has at most [`OBSERVERS`]
/// observers.
pub(crate) const FULL_MESH_MAX: usize = OBSERVERS + 1;
/// The number of distinct accusers needed to declare a member down, if it has that many observers.
/// Two could be one member that receives no packets and one that lies.
pub(crate) const ACCUSERS_MIN: usize = 3;
/// The maximum number of accusers stored per subject: room for its observers, the aggregators, and
/// some observers from before the last ring change.
pub(crate) const ACCUSERS_KEPT: usize = 24;
/// Lifeguard's K: the number of confirmations that reduce the suspicion timeout from its maximum to
/// its minimum (arXiv 1707.00788 §IV-B).
pub(crate) const CONFIRMATIONS: u32 = 3;
/// The maximum local health multiplier (Lifeguard §IV-A, S = 8).
pub(crate) const HEALTH_MAX: u8 = 8;

/// The maximum number of members in the table. A cluster of 15,000 nodes, the largest known, has
/// room for its aggregators and for nodes replaced within [`FORGET_AFTER`].
pub(crate) const MEMBERS_MAX: usize = 20_000;
/// The maximum number of aggregators to which an aggregator keeps links. Three are deployed.
pub(crate) const AGGREGATORS_MAX: usize = 8;
/// The maximum number of seed addresses. A dual-stack headless Service of three aggregators has
/// six, and a static list is rarely longer than this limit.
pub(crate) const SEEDS_MAX: usize = 32;
/// The maximum number of peer addresses kept from an earlier run.
pub(crate) const PEERS_MAX: usize = 64;

/// The average interval between a member's probe exchanges (SWIM's protocol period). With n
/// observers, each link carries one exchange every n intervals.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The probe timeout of a healthy member. A slow round trip within a region takes 10 ms; the rest
/// allows for a loaded machine.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay, far above a round trip, after which a probe may have been lost. The subject is probed
/// again and its other observers are asked to probe it, so they detect a dead member almost as
/// early.
pub(crate) const PROBE_LATE: Duration = Duration::from_millis(250);
/// The equivalent of [`PROBE_TIMEOUT`] when a link must be established first. A QUIC handshake
/// needs up to three round trips, plus one retransmission of its first packet after 1 s.
pub(crate) const DIAL_PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The interval between probes, from send to send, while a subject does not answer.
pub(crate) const MISSING_INTERVAL: Duration = Duration::from_secs(1);
/// Two neighbours take turns probing each other. If the expected probe is this late, the other
/// neighbour probes instead. It covers a few round trips and a busy machine's delay.
pub(crate) const TURN_GRACE: Duration = Duration::from_millis(100);
/// The minimum delay that a subject's ack can set for the next probe.
pub(crate) const SLOT_MIN: Duration = Duration::from_millis(250);
/// The interval between probes on a link to an aggregator that is kept only for failure reports. A
/// probe also accompanies each self-report, every 10 s; this is slightly over half of that, so
/// every other probe does.
pub const KEEP_INTERVAL: Duration = Duration::from_millis(5_050);
/// The number of missed probes on the link to the home aggregator after which an agent switches to
/// another.
pub(crate) const HOME_MISSES_MAX: u32 = 2;
/// How long an agent avoids a home aggregator that failed.
pub(crate) const HOME_SHUNNED: Duration = Duration::from_secs(30);
/// The number of consecutive misses from which an observer requests indirect probes from all linked
/// co-observers. Before that it uses only [`ASK_LINKS_MIN`], which is SWIM's k: under steady packet
/// loss, using all of them would cause more misses than it clears.
pub(crate) const ASK_ALL_FROM: u32 = 2;
/// The number of consecutive misses up to which an observer requests an indirect probe from every
/// linked co-observer after each miss. That covers the four seconds in which a judge decides, since
/// each request causes one more probe.
///
/// After that, the observer only needs to know that others still fail too. It queries at most
/// [`ASK_LINKS_MIN`] co-observers whose "not reached" is about to expire, and they reply with the
/// result of their own last probe.
pub(crate) const ASK_ALL_MISSES: u32 = 8;
/// The number of links to co-observers that an observer establishes after a miss, if it has fewer.
/// With the observer itself, that is one more than [`ACCUSERS_MIN`].
pub(crate) const ASK_LINKS_MIN: usize = 3;
/// The longest interval between the indirect probes and failure reports for one of several missing
/// subjects. With one [`MISSING_INTERVAL`] more, a report is renewed within [`CLAIM_AGE_MAX`].
pub(crate) const ESCALATION_INTERVAL_MAX: Duration = Duration::from_secs(8);
/// The time added to the probe timeout for an indirect probe. The request must reach the
/// co-observer, which may have to redial the subject.
pub(crate) const ASK_GRACE: Duration = Duration::from_millis(300);
/// The delay between requesting indirect probes and reporting a failure. A co-observer that reaches
/// the subject replies within two round trips, which take 10 ms each within a region.
pub(crate) const REACHED_GRACE: Duration = Duration::from_millis(100);
/// How long the result of an indirect probe stays valid: until the next round of requests has been
/// answered. Rounds are [`MISSING_INTERVAL`] apart.
pub(crate) const REPORT_FRESH: Duration = Duration::from_millis(2_500);
/// The delay before a subject that never answered is reported as failed. It never precedes the
/// judge, because a network policy may block the path.
pub(crate) const NEVER_REACHED_AFTER: Duration = Duration::from_secs(30);
/// The number of dials to such a subject that must have failed by then. The backoff allows six.
pub(crate) const DIALS_TRIED_MIN: u32 = 3;
/// The time allowed, including a dial, for co-observers to vouch for a subject that never answered
/// this member.
pub(crate) const VOUCH_GRACE: Duration = Duration::from_secs(4);
/// The number of observers whose probes must reach a member, if it has that many. It is half of
/// [`OBSERVERS`], which leaves [`ACCUSERS_MIN`] when a third of the members fail at once.
pub(crate) const INBOUND_MIN: usize = OBSERVERS / 2;
/// How long fewer than [`INBOUND_MIN`] observers may reach a member before it asks others to probe
/// it. An observer probes on every second turn, at most 25 s apart.
pub(crate) const THIN_AFTER: Duration = Duration::from_secs(30);
/// How long a member keeps probing a peer that asked for it; the peer asks again before then.
pub(crate) const VOLUNTEER_KEPT: Duration = Duration::from_secs(90);
/// The maximum number of peers probed at their own request: as many as the rings assign.
pub(crate) const VOLUNTEERS_MAX: usize = OBSERVERS;
/// The maximum number of indirect probe and verification requests that wait on one subject. All its
/// observers and all aggregators may send one at once.
pub(crate) const REPLIES_MAX: usize = 16;
/// The number of probe targets at which requests to probe further members are rejected. It allows
/// for three verification rounds of [`swimlet_protocol::SUBJECTS_MAX`] subjects.
pub(crate) const ERRANDS_MAX: usize = 128;
/// The number of unanswered sequence numbers kept per subject, so that late acks count.
pub(crate) const LATE_ACKS_MAX: usize = 8;

/// The wake-up delay that indicates a paused process: twice the probe timeout.
pub(crate) const SUSPENDED_AFTER: Duration = Duration::from_secs(1);
/// How long a member with unanswered probes may receive no packets before it assumes that its own
/// receive path is broken. It is three times the expected interval between packets from neighbours.
pub(crate) const DEAF_AFTER: Duration = Duration::from_secs(3);

/// The age at which a failure report is stale: ten probes by all observers together.
pub(crate) const CLAIM_AGE_MAX: Duration = Duration::from_secs(10);
/// How far two reports from one accuser may be reordered in transit. An answer and the next miss
/// are further apart: a slot, a probe timeout and [`REACHED_GRACE`].
pub(crate) const CLAIM_ORDER_SLACK: Duration = Duration::from_millis(500);
/// The initial interval for repeating an "answered" report. It doubles each time, until the failure
/// report that it retracts is older than [`CLAIM_AGE_MAX`]. That makes five transmissions, so that
/// one arrives.
pub(crate) const CLAIM_REPEAT_MIN: Duration = Duration::from_millis(500);
/// How long a peer's report that a member is Down stays valid. As a state it outlasts a failure
/// report: until anti-entropy would have corrected the sender.
pub(crate) const STATE_WORD_KEPT: Duration = Duration::from_secs(120);
/// The part of the minimum suspicion timeout that does not grow with the mesh: two more probes by
/// each observer. The rest is gossip propagation time: 2 · ⌈log₂(n + 1)⌉ · [`GOSSIP_INTERVAL`].
pub(crate) const SUSPICION_PROBES: Duration = Duration::from_secs(2);
/// The ratio of the maximum suspicion timeout, with only one accuser, to the minimum. Lifeguard's β
/// is 6 (§V, table IV). Observers here request indirect probes from each other at once, so a
/// correct suspicion is confirmed within two probes.
pub(crate) const SUSPICION_RATIO: u32 = 3;
/// An answer at most this old overrides an aggregator's report that the member is Down.
pub(crate) const CONTACT_FRESH: Duration = Duration::from_secs(3);
/// The minimum interval between refutations, each of which uses one of 65,535 incarnations.
pub(crate) const REFUTE_INTERVAL: Duration = Duration::from_millis(500);
/// The most by which a third party may raise a known incarnation, including this member's own.
/// Refutations are rare, and a member that missed more than this learns the incarnation from an
/// aggregator.
pub(crate) const INCARNATION_STEP_MAX: u16 = 8;
/// The most by which a third party may raise a known generation, in milliseconds: ten years.
/// Generations are start times, and a member may have been away for long. The limit blocks a forged
/// generation that no correct clock would ever pass.
pub(crate) const GENERATION_STEP_MAX: u64 = 10 * 365 * 24 * 3_600 * 1_000;

/// After a lower generation replaces a higher one, peers that still report the higher one are
/// treated as stale for this long. An aggregator's update reaches every member within seconds, and
/// all have it two syncs later. A later report means that the lower generation was the old one, or
/// that the reporter was cut off; the member's own record, sent over its next link to an
/// aggregator, then decides.
pub(crate) const OVERRULED_FOR: Duration = Duration::from_secs(30);

/// How long a Down or Left member stays on the rings, so that a reboot or a rack failure does not
/// reassign observers.
pub(crate) const PLACE_KEPT: Duration = Duration::from_secs(60);
/// How long a Down or Left member stays in the table: long enough for a partition to heal, and
/// short enough that replaced nodes do not accumulate.
pub(crate) const FORGET_AFTER: Duration = Duration::from_secs(30 * 60);

/// The rate limit for dials, as the interval between them. After a mass failure all members replace
/// links at once, and a handshake costs as much as a hundred probes.
pub(crate) const REPLACE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of links that may be dialled at once without that rate limit, at startup and after a
/// quiet period.
pub(crate) const DIAL_BURST: u32 = 24;
/// The timeout of a dial.
pub(crate) const DIAL_GIVE_UP: Duration = Duration::from_secs(5);
/// The initial backoff after a failed dial. It doubles up to [`DIAL_RETRY_MAX`].
pub(crate) const DIAL_RETRY_MIN: Duration = Duration::from_secs(1);
/// The maximum backoff between dials to one peer.
pub(crate) const DIAL_RETRY_MAX: Duration = Duration::from_secs(8);
/// When two members observe each other, the one with the larger key delays its dial by this long,
/// so that both do not dial at once.
pub(crate) const DIAL_YIELD: Duration = Duration::from_millis(1_500);
/// The number of dials, about a minute's worth, after which a third party's report of a newer
/// generation is dropped.
pub(crate) const HINT_TRIES: u32 = 8;
/// How long an outbound link may be unused before it is closed.
pub(crate) const UNWANTED_KEPT: Duration = Duration::from_secs(10);
/// The number of initial frames on a link that carry this member's record, in case some are lost.
pub(crate) const HELLOS: u8 = 3;
/// The delay that coalesces the ring changes from a burst of joins before links are repaired.
pub(crate) const REPAIR_DELAY: Duration = Duration::from_millis(50);
/// The repair delay for members that join or leave far away on the rings. They rarely change this
/// member's observers or subjects, and a large mesh has hundreds per second at startup.
pub(crate) const FAR_REPAIR_DELAY: Duration = Duration::from_secs(5);

/// The interval between housekeeping sweeps, which check idle links and expire failure reports.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The sweep interval while no probe failure, suspicion, dial or request is pending. It is half of
/// [`THIN_AFTER`], the shortest timeout that only a sweep detects.
pub(crate) const SWEEP_REST: Duration = Duration::from_secs(15);
/// The longest a member sleeps after any activity, so that it can detect a paused process. A member
/// with neighbours has an exchange every [`PROBE_INTERVAL`] and rarely needs this wake-up.
pub(crate) const PULSE_INTERVAL: Duration = Duration::from_millis(1_250);

/// A member that has been Down here for this long while a peer lists it as alive is dialled. A peer
/// that learnt of the failure late, or was cut off, would agree by then.
pub(crate) const DISPUTED_AFTER: Duration = Duration::from_secs(30);

/// The interval between random probes of a member that is down, which heal partitions.
pub(crate) const RANDOM_INTERVAL: Duration = Duration::from_secs(30);
/// One in this many random probes also tries a live member, for completeness. Each costs both ends
/// a handshake, and they made up most handshakes in steady state.
pub(crate) const RANDOM_FAR: u32 = 4;
/// The interval between repeated joins through a seed, which merge halves of a mesh that forgot
/// each other.
pub(crate) const RESEED_INTERVAL: Duration = Duration::from_secs(300);
/// The maximum interval between joins through a seed while no aggregator is alive, as when all were
/// removed and return at the seed addresses. One member that finds them is enough.
pub(crate) const RESEED_LONELY: Duration = Duration::from_secs(10);
/// How long a member may hear no aggregator before it searches the seeds, whatever its table says. A
/// mesh that forms on a busy machine lacks such links for a while, and joins would overload the seeds.
pub(crate) const SEARCH_AFTER: Duration = Duration::from_secs(60);
/// The time per member to which [`RESEED_LONELY`] grows in a large mesh, so that thousands of
/// members do not contact returning aggregators at once.
pub(crate) const RESEED_EACH: Duration = Duration::from_millis(20);
/// The mesh size up to which [`RANDOM_FAR`] and [`RESEED_INTERVAL`] apply unscaled. In a larger
/// mesh each member tries less often, for at most 2 such dials and 0.8 such joins per second in
/// total. One member that finds the lost ones is enough, and each attempt is a handshake.
pub(crate) const LOOKOUTS_MAX: u32 = 250;

/// The batching delay for failure reports. It delays opening a case once, or twice if another
/// aggregator relays the report to the leader.
pub(crate) const CLAIM_BATCH: Duration = Duration::from_millis(10);
/// The batching delay for self-reports that an aggregator relays, which arrive by the hundreds per
/// second. They also go along with failure reports that leave sooner.
pub(crate) const REPORT_BATCH: Duration = Duration::from_millis(50);
/// The batching delay for repeated failure reports.
pub(crate) const CLAIM_AGAIN_BATCH: Duration = Duration::from_millis(500);
/// The interval at which queued reports are retried while no aggregator is linked.
pub(crate) const CLAIM_RETRY: Duration = Duration::from_millis(500);
/// The maximum number of failure reports and self-reports that an aggregator queues for the others.
/// 5,000 agents report every 10 s, so this is eight seconds' worth and outlasts a batch.
pub(crate) const RELAY_MAX: usize = 4_096;

/// The interval between dedicated gossip messages, each sent to [`GOSSIP_FANOUT`] neighbours.
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
/// The number of consecutive gossip ticks at that interval after an update; it has spread after 9.
pub(crate) const GOSSIP_TICKS: u32 = 20;
/// Gossip ticks per second while updates arrive continuously; the frames are fuller. At the full rate,
/// gossip is twelve times a member's idle traffic.
pub(crate) const GOSSIP_JOINS_RATE: u64 = 1;
/// The number of neighbours that receive gossip per tick (memberlist's LAN value).
pub(crate) const GOSSIP_FANOUT: usize = 3;
/// A member stops gossiping an update once this many neighbours have it, from any source. Agents
/// have few more neighbours, so an update crosses nearly every agent link once, in one direction.
/// That is 5 transmissions per member, and all of 2,000 members had it within 9 ticks, even with a
/// tenth of the links closed. An aggregator has thousands of neighbours and leaves them to each
/// other. (SWIM sends 3·log₂ n to randomly drawn members: 39 at n = 5,000.)
pub(crate) const GOSSIP_CONTACTS: u32 = 13;
/// The maximum number of frames sent to a neighbour at once while updates arrive faster than its
/// turns. It suffices for 150 joins per second at [`GOSSIP_JOINS_RATE`].
pub(crate) const GOSSIP_BURST: usize = 16;
/// The maximum number of queued membership updates: a quarter of the largest usual cluster at once.
/// Anti-entropy repairs dropped updates.
pub(crate) const NEWS_QUEUE_MAX: usize = 2_048;
/// The bytes of updates in a dedicated gossip frame:
/// [`FRAME_BYTES_MAX`](swimlet_protocol::FRAME_BYTES_MAX) less room for the version, tag and
/// length.
pub(crate) const NEWS_BYTES: usize = 1_080;
/// The bytes of updates piggybacked on a probe or ack: the frame limit less room for their own
/// fields (≤ 60).
pub(crate) const PIGGYBACK_BYTES: usize = 1_000;
/// The batching interval for an aggregator's broadcasts to all its links. A single update goes out
/// at once; many are packed into as few datagrams per link as they fit.
pub(crate) const WORDS_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of state changes in one broadcast batch: the four frames that joins leave free
/// in a link's buffer.
pub(crate) const CHANGES_AT_ONCE: usize = 128;
/// The number of frames that a broadcast sends before other work gets a turn: 8 ms of CPU time.
pub(crate) const SLICE_FRAMES: usize = 128;
/// The pause between those slices. It allows for the 10,000 frames a second of 5,000 joins in a minute.
pub(crate) const SLICE_INTERVAL: Duration = Duration::from_millis(12);
/// The maximum number of joins in one broadcast batch: three frames, where a link has room for
/// seven. The rest wait for the next batch, so 5,000 members can start within a minute.
pub(crate) const JOINS_AT_ONCE: usize = 50;
/// The quiet time after which an aggregator repeats its broadcasts to links that may have missed
/// some. By then every agent has shown its digest, at [`KEEP_INTERVAL`], and few have begun a sync.
pub(crate) const WORDS_AGAIN: Duration = Duration::from_millis(5_100);
/// The longest that an aggregator delays repeating its broadcasts while new ones keep coming.
pub(crate) const WORDS_AGAIN_MAX: Duration = Duration::from_secs(30);

/// How long digests must differ, with the local one unchanged, before a sync. Gossip needs a few
/// ticks to converge.
pub(crate) const DIFFER_AFTER: Duration = Duration::from_secs(4);
/// How long digests may differ before a sync starts even though updates keep arriving. While
/// thousands join, nearly all ranges differ, so each sync transfers a whole table.
pub(crate) const DIFFER_MAX: Duration = Duration::from_secs(60);
/// The minimum interval between this member's sync requests.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// A member that knows fewer members than this requests the whole table, which is no larger than
/// the range digests.
pub(crate) const SYNC_ALL_BELOW: usize = 32;
/// The rate limit for sync responses, in members per second: twenty full tables of 5,000, which
/// cost a tenth of a CPU and 5 MB.
pub(crate) const SYNC_MEMBERS_RATE: u64 = 100_000;
/// The burst limit for sync responses, in members: enough for 1,000 members starting through one
/// seed.
pub(crate) const SYNC_MEMBERS_BURST: u64 = 500_000;

/// The number of agents whose tables a starting aggregator fetches to learn about gone members. An
/// agent that joined late knows fewer of them.
pub(crate) const MEMORIES_WANTED: u8 = 3;
/// The maximum number of agents whose tables are requested, in case responses are lost.
pub(crate) const MEMORIES_ASKED_MAX: usize = 10;

/// The maximum number of concurrent join attempts. An agent adds only one per round, because each
/// live seed responds with its whole table.
pub(crate) const JOIN_PARALLEL: usize = 3;
/// The mesh size below which a new member also joins through the seeds that the mesh does not know. From
/// this size on, [`RESEED_INTERVAL`] makes some member try a seed every 10 s.
pub(crate) const ISLAND_MAX: usize = 32;
/// The initial backoff between rounds of join attempts. It doubles up to [`JOIN_RETRY_MAX`].
pub(crate) const JOIN_RETRY_MIN: Duration = Duration::from_millis(500);
/// The maximum backoff between rounds of join attempts.
pub(crate) const JOIN_RETRY_MAX: Duration = Duration::from_secs(10);
/// The timeout of a join or sync request.
pub(crate) const JOIN_GIVE_UP: Duration = Duration::from_secs(5);
/// How long a member may have no link before it joins again.
pub(crate) const REJOIN_AFTER: Duration = Duration::from_secs(5);

/// The maximum number of outputs waiting to be polled: enough for a few aggregator broadcasts of
/// each kind to all links. More means that the caller has stopped polling.
pub(crate) const OUTPUTS_MAX: usize = 65_536;

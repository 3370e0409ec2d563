//! Every constant of the judge, with its reason and its source.

use std::time::Duration;

use crate::percent::Percent;
use crate::time::Timing;

// ---- failure thresholds and verification ---------------------------------------

/// The default profile's waits for a Node. Transient outages, such as a switch failover or a live
/// migration's pause, end within about 3 s. The first Lease read is requested at the first failure
/// report, so a window of half the threshold leaves the other half to retry a lost read.
pub(crate) const TIMING_DEFAULT_NODE: Timing = Timing {
    threshold: Duration::from_secs(4),
    lease_window: Duration::from_secs(2),
    settling: Duration::from_secs(7),
};
/// The waits for replicas, and of the `fast` profile: one probe period after the first missed probe.
pub(crate) const TIMING_FAST: Timing = Timing {
    threshold: PROBE_PERIOD,
    lease_window: Duration::from_millis(500),
    settling: Duration::from_secs(3),
};
/// The waits of the `cautious` profile. Every live kubelet renews a default Lease before the threshold,
/// and within the Lease window even if the first reads failed.
pub(crate) const TIMING_CAUTIOUS: Timing = Timing {
    threshold: Duration::from_secs(15),
    lease_window: RENEWAL_SEEN_WITHIN,
    settling: Duration::from_secs(18),
};
/// The in-tree controller's default `--node-monitor-grace-period` (50 s since 1.32). While a node's
/// data plane may still work, swimlet never marks it sooner than this.
pub const IN_TREE_GRACE: Duration = Duration::from_secs(50);
/// The reason that the in-tree controller gives its Unknown when heartbeats have stopped.
pub const IN_TREE_REASON: &str = "NodeStatusUnknown";
/// The default time from the start of a failure until the Node's mark, which only its kubelet can undo.
/// A Lease may be 10 s old when its node fails, so [`IN_TREE_GRACE`] never ends sooner than this.
pub const DEFAULT_NODE_MARK_DELAY: Duration = Duration::from_secs(40);
/// How long the pods of a marked Node are left alone after its host has returned, whatever its kubelet
/// does, and after another writer's mark. A running kubelet reverts the mark within about 10 s.
pub const SPARED_FOR: Duration = Duration::from_secs(30);
/// How long a node's pods are not marked after a sign that its kubelet ran. A running one reverts the Node's mark or
/// shows its life within two status loops.
pub(crate) const REVERTS_WITHIN: Duration = Duration::from_secs(22);
/// The length of an API outage in which a kubelet may have worked again for a whole heartbeat period.
pub(crate) const HIDES_RECOVERY_FROM: Duration = Duration::from_secs(10);
/// How long a Node's mark waits for a pod whose own mark is refused or hangs.
pub(crate) const STUCK_PODS_WAIT: Duration = Duration::from_secs(5);
/// The age of a failure by which Kubernetes has marked the Node and its pods, with default Leases: [`IN_TREE_GRACE`],
/// a period of its controller, and 10 s for its writes.
pub(crate) const IN_TREE_MARKS_WITHIN: Duration = Duration::from_secs(65);
/// How long pods are watched after their restore. A kubelet's first report comes within its 10 s loop.
pub(crate) const RESTORED_WATCHED_FOR: Duration = Duration::from_secs(15);
/// How long an agent's answer must stand before its replicas are restored. A new process is heard a round
/// trip before it is known to be new.
pub(crate) const RESTORE_AFTER: Duration = Duration::from_millis(200);
/// How long after a host's return its replicas may be restored. A running kubelet has done that by then.
pub(crate) const RESTORE_WITHIN: Duration = Duration::from_secs(30);
/// Time between two rounds of verification.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two verification rounds in the `cautious` profile.
pub(crate) const ROUND_INTERVAL_CAUTIOUS: Duration = Duration::from_secs(1);
/// The number of verification rounds that must agree, because a burst of loss can spoil one.
pub const ROUNDS_MIN: u32 = 2;
/// Each member is probed about once in this time, by all its observers together.
pub const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// The number of hosts that must find a node silent, if that many are available. It equals SWIM's
/// customary k for indirect probes (Das et al., DSN 2002, §3.1).
pub(crate) const WITNESSES_WANTED: usize = 3;
/// The minimum number of hosts that must find a node silent, in a cluster of any size.
pub const WITNESSES_MIN: usize = 2;
/// The number of hosts whose unanswered probes establish when a silence began.
pub(crate) const BEGAN_CONFIRMED_BY: usize = 2;
/// The interval between direct checks of a node whose kubelet answers but whose agent does not.
pub(crate) const DIRECT_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between direct checks during an announced shutdown, or after an agent left although
/// its pod still runs. In a rollout or an uninstall the pod is deleted first.
pub(crate) const LEFT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a kubelet or its agent may keep running after it announced a shutdown. The announcement
/// is then stale. This is far longer than a usual `shutdownGracePeriod`.
pub(crate) const SHUTDOWN_STALE_AFTER: Duration = Duration::from_secs(15 * 60);
/// How long after an agent's crash its host is checked at [`LEFT_CHECK_INTERVAL`] too. A host that
/// runs out of memory or loses its disk often loses its agent first.
pub(crate) const HOST_MAY_FOLLOW_FOR: Duration = Duration::from_secs(60);
/// How long a suspicion is verified at the full rate. A suspicion that is still open after that is waiting
/// for something slower than verification rounds.
pub(crate) const FAST_ROUNDS_FOR: Duration = Duration::from_secs(70);
/// How long an agent may be silent while its kubelet answers before it is reported missing. A
/// container restart takes seconds, and its first back-off is 10 s.
pub(crate) const AGENT_MISSING_AFTER: Duration = Duration::from_secs(30);
/// How long after the failure threshold a silent node with too few witnesses is reported as
/// unverifiable: at least five rounds.
pub(crate) const UNVERIFIABLE_AFTER: Duration = Duration::from_secs(5);
/// The highest local health multiplier (Lifeguard, arXiv 1707.00788 §IV-A; 0–8) at which a member's
/// failure reports still count. It is half the scale, where the member's own timeouts have grown
/// fivefold.
pub(crate) const HEALTH_COUNTED_MAX: u8 = 4;
/// The delay after the requested wake-up beyond which the judge assumes that its process was paused
/// ([`crate::Input::Suspended`]).
///
/// It is long enough for a loaded machine, where tasks run a few tenths of a second late: a pause
/// costs a step's settling time, which a busy core should not incur. One second of traffic mostly fits
/// in the socket buffers, whereas a longer pause overflows them.
///
/// A shorter stall can cover the whole failure threshold of replicas, but it creates no evidence.
/// Witnesses on other hosts time their own probes, and a kubelet's [`ECHO_FLOOR`] counts from when this
/// process saw its request stored. An answer that came in the stall is read before the next evaluation
/// ([`LATE_LOOK`]), or else withdraws the decision during the live reads that precede every patch.
pub const LATE_MAX: Duration = Duration::from_secs(1);
/// The wake-up delay beyond which the judge postpones evaluating open suspicions by one [`TICK_OPEN`],
/// so that queued inputs are handled before any decision. It is three ticks, a delay that an idle
/// machine never has.
pub const LATE_LOOK: Duration = Duration::from_millis(300);
/// The age at which failure reports are dropped, here as in the mesh.
pub(crate) const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

// ---- hung hosts ----------------------------------------------------------------

/// How long a host must hang until its replicas are marked (ADR 48).
pub(crate) const HANG_THRESHOLD: Duration = Duration::from_secs(5);
/// How long an agent may stay silent after its kubelet has answered, if both have just stopped hanging.
pub(crate) const AGENT_WAKES_WITHIN: Duration = Duration::from_secs(2);
/// How long an agent that stayed silent for longer says nothing about a hang. Busy pods starve it again and again.
pub(crate) const AGENT_DOUBTED_FOR: Duration = Duration::from_secs(60);
/// The share of the nodes that may hang, or have been marked for that, before no further one is. One always may.
pub(crate) const HANG_LIMIT: Percent = Percent::constant(10);
/// How long such a mark counts towards the limit. The load that it has shifted may hang the next host.
pub(crate) const HANG_COUNTS_FOR: Duration = Duration::from_secs(300);

// ---- heartbeats ----------------------------------------------------------------

/// The kubelet's default `nodeLeaseDurationSeconds`.
pub const LEASE_DURATION_DEFAULT: Duration = Duration::from_secs(40);
/// A kubelet renews its Lease every quarter of its duration (`nodeLeaseRenewIntervalFraction`).
pub const LEASE_RENEWALS_PER_DURATION: u32 = 4;
/// The jitter of the renewal, 4 % (`k8s.io/component-helpers/apimachinery/lease`),
/// in percent of the interval.
pub const LEASE_JITTERED_PERCENT: u32 = 104;
/// `nodeStatusReportFrequency` of 5 min, spread by ±50 %: the longest time between
/// two status reports of a live kubelet that writes no Lease.
pub(crate) const STATUS_REPORT_PERIOD: Duration = Duration::from_secs(450);
/// The time without any status update, three status report periods, after which a Node counts as
/// watched by no failure detector.
pub const UNREPORTED_AFTER: Duration = Duration::from_secs(3 * STATUS_REPORT_PERIOD.as_secs());
/// The number of heartbeat periods without a heartbeat after which the silence counts as evidence.
pub(crate) const SILENT_PERIODS: u32 = 2;
/// The interval between Lease reads while a heartbeat silence is measured: twice per default
/// heartbeat period.
pub(crate) const LEASE_READ_INTERVAL: Duration = Duration::from_secs(5);
/// The time in which every live kubelet renews a default Lease: its 10 s period and 4% of jitter.
pub(crate) const RENEWAL_SEEN_WITHIN: Duration = Duration::from_secs(11);
/// How late a renewal may be before it counts as missed. A kubelet starts its next period only when
/// the API server has answered, and Kubernetes' objective for that is 1 s.
pub(crate) const RENEWAL_MARGIN: Duration = Duration::from_secs(1);
/// A failed Lease read is repeated after this time.
pub(crate) const LEASE_RETRY: Duration = Duration::from_secs(1);
/// The maximum age of a Lease read that a decision may use. The age is measured from the response,
/// so a slow API server delays decisions but does not prevent them.
///
/// The writer reads the Lease again just before its patch. A renewal in the remaining milliseconds
/// goes unnoticed, because it changes the Lease and not the Node. The kubelet then reverts the
/// Unknown condition within ten seconds.
pub(crate) const LEASE_FRESH: Duration = Duration::from_secs(1);
/// The maximum duration of a Lease read whose result still counts as current. The Kubernetes
/// client's timeout for a read is 3 s.
pub(crate) const LEASE_UNDER_WAY_MAX: Duration = Duration::from_secs(3);
/// A Lease read that is not answered within this time counts as failed: twice the Kubernetes
/// client's call timeout.
pub(crate) const LEASE_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of Lease reads in flight. It matches the capacity of the Kubernetes
/// client's queue.
pub const LEASE_READS_MAX: usize = 64;

/// The interval between Lease reads for a node that is monitored by heartbeats alone, while it
/// keeps renewing. It is two and a half default heartbeat periods, so a single read without a
/// change is meaningful.
pub(crate) const HEARTBEAT_LOOK: Duration = Duration::from_secs(25);
/// The interval between those Lease reads until two renewals have been seen: one default heartbeat
/// period, plus its jitter and the delay of a second read.
pub(crate) const HEARTBEAT_LOOK_FIRST: Duration = Duration::from_secs(12);
/// How long such a Lease must stay unchanged if two renewals were never seen, so that its period is
/// unknown. The node may have died before this aggregator became leader, or may renew slowly.
pub(crate) const HEARTBEAT_UNSEEN: Duration = Duration::from_secs(300);
/// The budget of heartbeat-only Lease reads per second; nodes that are already silent have a second
/// budget of the same size. It covers 250 nodes every 25 s, 1,000 every 100 s and 5,000 every
/// 500 s.
pub(crate) const HEARTBEAT_LOOKS_PER_SECOND: u32 = 10;
/// The number of Lease reads in flight at which heartbeat-only reads stop. The rest of
/// [`LEASE_READS_MAX`] is reserved for nodes that fail probes.
pub(crate) const HEARTBEAT_READS_MAX: usize = LEASE_READS_MAX / 4;

/// The silence after which any kubelet's heartbeats have expired: two [`STATUS_REPORT_PERIOD`]s. It is
/// longer than any usual grace period, so Kubernetes comes first if it watches heartbeats at all.
pub(crate) const LAST_RESORT_AFTER: Duration = STATUS_REPORT_PERIOD.saturating_mul(SILENT_PERIODS);
/// How long before that the kubelet is asked: the longest wait for its answer.
pub(crate) const LAST_RESORT_LEAD: Duration = STALLED_WATCH_WAIT;
/// The time until a failed request to such a kubelet is repeated. It may be alive, and overdue for most of each hour.
pub(crate) const LAST_RESORT_RETRY: Duration = Duration::from_secs(120);
/// The silence from which any kubelet's Lease is read. Default status reports are at most 460 s apart.
pub(crate) const QUIET_AFTER: Duration = Duration::from_secs(480);

// ---- heartbeat requests ---------------------------------------------------------

/// How long a suspicion must stay open before the leader asks the node's kubelet for a heartbeat. Verifiers close a
/// false suspicion within a round trip, so packet loss causes no API writes.
pub(crate) const ASK_AFTER: Duration = Duration::from_millis(250);
/// How soon a request normally follows a failed check. With the 32 s until a lost API server fails
/// the proof check, and [`IN_TREE_GRACE`], it stays within 85 s.
pub(crate) const ASKED_WITHIN: Duration = Duration::from_secs(1);
/// The longest delay of a request that a timeout and a lost report explain. After a hold, a pause or
/// a denied request, the failed check is too old to date the kubelet's failure.
pub(crate) const REPORT_DELAY_MAX: Duration = Duration::from_secs(9);
/// The minimum time between two requests to one kubelet.
pub(crate) const ASK_GAP_MIN: Duration = Duration::from_secs(1);
/// The interval between requests to a kubelet that answers while peers cannot vouch for it. It
/// equals the default Lease renewal interval.
pub const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// How long an agent that has never been heard may take before its kubelet is asked: one
/// [`REPORT_INTERVAL`] and a margin.
pub(crate) const ASK_UNHEARD_AFTER: Duration = Duration::from_secs(12);
/// The minimum time that a kubelet gets to echo before its node is marked as unreachable. Echoes
/// take 50 ms, or up to 1.2 s with a crash-looping container. It delays only the first step.
pub const ECHO_FLOOR: Duration = Duration::from_millis(1_500);
/// The time within which a healthy kubelet echoes, unless the API server is slow.
pub(crate) const ECHO_WITHIN: Duration = Duration::from_secs(2);
/// The longest stretch without any echo that does not restart a node's silence. A slow echo adds its
/// own time to that.
pub const ECHO_GAP_MAX: Duration = Duration::from_secs(5);
/// Like [`ECHO_GAP_MAX`], across a change of leader, during which no control requests are sent.
pub(crate) const ECHO_GAP_ELECTION: Duration = Duration::from_secs(20);
/// The interval between control requests while a missing echo is being measured.
pub(crate) const CONTROL_INTERVAL: Duration = Duration::from_millis(500);
/// The control requests per interval in the last seconds of [`ECHO_GAP_MAX`], so that one finds a live
/// watch even if two of three are stalled.
pub(crate) const CONTROL_BURST: usize = 4;
/// The number of unanswered control requests that is tolerated, since one kubelet may just be hung.
pub(crate) const CONTROLS_UNANSWERED_MAX: usize = 1;
/// How long an echo must be missing to complete weak evidence: twice [`ECHO_WITHIN`].
pub(crate) const WITNESS_WAIT: Duration = Duration::from_secs(4);
/// Like [`WITNESS_WAIT`], once the kubelet has refuted the witnesses. The echo is then the only
/// evidence, and a busy kubelet has taken 6 s. With [`ASK_AGAIN_AFTER`] it stays within 25 s.
pub(crate) const CUT_OFF_WAIT: Duration = Duration::from_secs(12);
/// How long an echo must be missing to lift a circuit breaker. If a third of the kubelets have a
/// stalled watch, the 28 control requests of this time miss them all once in 85,000 times.
pub(crate) const BREAKER_WAIT: Duration = Duration::from_secs(15);
/// How long an echo must be missing to mark a node without witnesses, while control requests show
/// no stalled watch. With [`ASK_AGAIN_AFTER`] it stays within [`IN_TREE_GRACE`].
pub(crate) const NO_WITNESS_WAIT: Duration = Duration::from_secs(35);
/// A silence that a stalled watch cannot explain: client-go pings an idle HTTP/2 connection after 30 s
/// and closes it 15 s later.
pub(crate) const FULL_WAIT: Duration = Duration::from_secs(46);
/// Like [`FULL_WAIT`], for a suspect while stalled watches are likely. It outlasts
/// [`API_SERVER_LOST_FOR`] unless the request is much older than the loss, and with
/// [`ASK_AGAIN_AFTER`] stays within 85 s.
pub(crate) const STALLED_WATCH_WAIT: Duration = Duration::from_secs(70);
/// How long missing echoes lift no circuit breaker after an API server was lost.
pub(crate) const API_SERVER_LOST_FOR: Duration = Duration::from_secs(50);
/// How soon after the loss of an API server peers report the nodes that failed with it.
pub(crate) const NOTICED_TOGETHER_WITHIN: Duration = Duration::from_secs(5);
/// The time in which a kubelet compares its Node's status with its own: the default
/// `nodeStatusUpdateFrequency` of 10 s, and 4% of jitter.
pub(crate) const STATUS_LOOP: Duration = Duration::from_secs(11);
/// The time that a host that answers gets to echo through its Node before it is marked: two status loops.
/// It is asked after [`SHARED_CAUSE_AFTER`], so this ends within [`IN_TREE_GRACE`].
pub(crate) const NODE_ECHO_WITHIN: Duration = STATUS_LOOP.saturating_mul(2);
/// The number of recent echoes that are timed for each route. The rate limit allows 650.
pub(crate) const RECENT_ECHOES_MAX: usize = 1_024;
/// The rate limit of all requests through pods: 50 a second. With their echoes that is a fifth of the
/// Lease writes of 5,000 nodes.
pub(crate) const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// The number of requests that may be sent at once.
pub(crate) const REQUEST_BURST: u32 = 100;
/// The number of suspects that one tick asks while none waits in the Kubernetes client: twice as many as
/// that sends concurrently.
pub(crate) const REQUESTS_PER_TICK: usize = 16;
/// The number of requests through Nodes in one second. Every client that watches Nodes pays for them.
pub(crate) const NODE_REQUESTS_PER_SECOND: usize = 10;
/// The number of requests through Nodes that are under way at once. The others wait in the judge, so that a
/// slow API server makes none of them fail.
pub const NODE_REQUESTS_AT_ONCE: usize = 8;
/// The minimum time between two accepted requests through one Node.
pub(crate) const NODE_REQUEST_GAP: Duration = Duration::from_secs(30);
/// For how long further Nodes of a zone are asked while none answers. With the full wait, that is within 85 s.
pub(crate) const NODE_SAMPLING_MAX: Duration = Duration::from_secs(30);
/// The interval between control requests through Nodes, until one is answered.
pub(crate) const NODE_CONTROL_INTERVAL: Duration = Duration::from_secs(5);
/// How long before the end of a wait such a control request is made: one [`STATUS_LOOP`] for its
/// echo, another for the kubelets that recover later from a stall, and a margin.
pub(crate) const NODE_CONTROL_LEAD: Duration = Duration::from_secs(25);
/// The newest kubelet, 1.38, that was tested to answer a request through its Node. The field that carries the
/// request is deprecated, so a later kubelet may leave it alone.
pub(crate) const KUBELET_MINOR_TESTED: u8 = 38;
/// The number of healthy kubelets of a later version that may leave control requests unanswered before no
/// further one is asked.
pub(crate) const UNTESTED_CONTROLS_MAX: usize = 3;
/// The minimum number of silent nodes that represent a node of their zone that was not asked.
pub(crate) const SAMPLE_MIN: usize = 20;

// ---- proof of life -------------------------------------------------------------

/// The interval between an agent's self-check reports: 10 s.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How recently an agent must have been heard to count as alive. It allows for two lost reports.
pub const HEARD_WITHIN: Duration = Duration::from_secs(25);
/// The age from which an agent's proof check is requested again. A request answers one of the
/// agent's keepalives, which are 5 s apart, so that makes one request in 10 s.
pub(crate) const PROOF_INTERVAL: Duration = Duration::from_secs(9);
/// How long a passed proof check counts if no failure is reported: it may be 4 s old when it is
/// sent, and two answers in a row may be lost.
pub(crate) const PROOF_VALID: Duration = Duration::from_secs(35);
/// How long a restarted agent must run before its peers are sure to notice another crash.
pub(crate) const OBSERVED_AFTER: Duration = Duration::from_secs(5);
/// An agent that restarts twice within this time is in a crash loop. One that stays down for longer
/// finds no cached denial.
pub(crate) const CRASH_LOOP_WITHIN: Duration = Duration::from_secs(60);
/// How long a passed proof check counts in a crash loop. With the 30 s for which a kubelet caches a
/// denial, [`ECHO_FLOOR`] and [`IN_TREE_GRACE`], it stays within 85 s unless echoes are slow.
pub(crate) const PROOF_VALID_IN_CRASH_LOOP: Duration = Duration::from_secs(2);
/// How long a running agent may ignore requests for its proof check before its self-checks count again.
pub(crate) const PROOF_FORGOTTEN: Duration = Duration::from_secs(60);
/// The time after which a lost request for an agent's proof check is repeated.
pub(crate) const PROOF_RETRY: Duration = Duration::from_secs(2);
/// How long a node must lack proof of life to count towards a shared cause. A working kubelet
/// restores it sooner: it is asked within [`ASK_AGAIN_AFTER`], and echoes within [`ECHO_WITHIN`].
pub(crate) const SHARED_CAUSE_AFTER: Duration = Duration::from_secs(13);
/// How long a shared cause suppresses the mark of a kubelet that ignores requests. It is Kubernetes' grace
/// period with Leases off; under KEP-6371 nothing else would mark the node.
pub(crate) const SHARED_CAUSE_HOLD_MAX: Duration = Duration::from_secs(600);
/// The number of nodes that fail within a minute from which one that cannot be asked must also miss
/// two heartbeat periods.
pub(crate) const SEVERAL: usize = 2;

// ---- circuit breakers ----------------------------------------------------------

/// More than this share of the nodes is many: it trips the zone-confirmation circuit breaker, and
/// makes a shared cause.
pub(crate) const MASS_FAILURE_SHARE: Percent = Percent::constant(10);
/// The minimum number of nodes that counts as many.
pub(crate) const MASS_FAILURE_NODES_MIN: usize = 3;
/// The window in which the zone-confirmation circuit breaker counts failed nodes.
pub const MASS_FAILURE_WITHIN: Duration = Duration::from_secs(60);
/// The maximum number of agents polled in the quorum check before a node is marked. Larger clusters
/// use a sample of this size.
pub(crate) const QUORUM_CHECK_NODES: usize = 200;
/// The number of standard errors by which a sample must exceed one half to count as a majority; 122
/// of 200 suffice. Half of a cluster passes in one of 700 samples, and three sevenths in one of
/// several million.
pub(crate) const QUORUM_CHECK_ERRORS: usize = 3;
/// The interval between quorum checks while a node is being verified.
pub(crate) const QUORUM_CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long a reply to the quorum check stays valid, since a partition may have begun after it. A
/// lost reply is requested again within that time.
pub(crate) const QUORUM_CHECK_FRESH: Duration = Duration::from_millis(1_500);
/// The maximum time that an unsolicited packet is assumed to have been in transit.
pub(crate) const UNDER_WAY_MAX: Duration = Duration::from_millis(500);
/// How long a node stays monitored after its agent was last heard. It is longer than a restart of
/// all aggregators and shorter than the life of a node pool.
pub(crate) const AGENT_MEMORY: Duration = Duration::from_secs(24 * 3600);
/// If more than this share of the agents leave gracefully, the judge assumes an uninstall.
pub(crate) const ALL_LEFT_SHARE: Percent = Percent::constant(50);
/// The window in which graceful leaves are counted to detect an uninstall.
pub(crate) const ALL_LEFT_WITHIN: Duration = Duration::from_secs(300);
/// The time in which a dead leader is replaced: its Lease of 10 s, and three slow calls.
pub(crate) const LEADER_REPLACED_WITHIN: Duration = Duration::from_secs(20);
/// How long a leader must see only a minority of the nodes before it steps down.
pub(crate) const STEP_DOWN_AFTER: Duration = Duration::from_secs(10);
/// How long the judge remembers an aggregator that the mesh lost, which may be leading the larger
/// side of a partition. A minority becomes apparent within a minute.
pub(crate) const AGGREGATOR_REMEMBERED: Duration = Duration::from_secs(300);
/// The age beyond which another aggregator's view of the cluster is ignored. It allows for one
/// lost view; a dead leader's last one must not keep its successor out of the election for long.
pub(crate) const PEER_VIEW_FRESH: Duration = Duration::from_secs(12);

// ---- flap damping, reverts and refuted reports ---------------------------------

/// How long a host that has returned may take to start its agent, which may have to enrol first.
pub(crate) const AGENT_STARTS_WITHIN: Duration = Duration::from_mins(2);
/// The window in which flap damping counts a node's incidents.
pub(crate) const DAMPING_WINDOW: Duration = Duration::from_secs(30 * 60);
/// The incident within the damping window from which each one doubles the failure threshold.
pub const DAMPING_FROM: u32 = 3;
/// Largest power of two that damping multiplies by: by default 8 s for replicas, and 32 s for the Node.
pub(crate) const DAMPING_POWER_MAX: u32 = 3;
/// How long new evidence about a node stays weak after its kubelet reverted a mark. A node that
/// loses most of its packets alternates between seconds of silence and heartbeats, and with a short
/// failure threshold each silence would be marked.
pub(crate) const JUST_REVERTED_WITHIN: Duration = Duration::from_secs(30);
/// If a peer reaches a node within this time after its kubelet reverted a mark, the kubelet simply
/// recovered before the agent. Otherwise the judge emits a notice after this time.
pub const REVERT_EXCUSED_WITHIN: Duration = Duration::from_secs(60);
/// How long the judge waits for the outcome of a write before it considers the outcome lost.
pub(crate) const WRITE_OUTCOME_WITHIN: Duration = Duration::from_secs(30);
/// The delay after a rejected or failed write before the judge decides again.
pub(crate) const DECIDE_ANEW_AFTER: Duration = Duration::from_secs(1);
/// An accuser is distrusted if its failure reports were refuted for more members than this, or for
/// more than half of all members (the rule that mesh members apply to themselves).
///
/// The count is of members, not of answers. A node that only one zone reaches refutes its honest
/// accusers in the other zones once a second, and their reports about other nodes must still count.
pub(crate) const REFUTED_MAX: usize = 10;
/// The window in which an accuser's refuted reports count towards distrusting it.
pub(crate) const REFUTED_WINDOW: Duration = Duration::from_secs(60);

// ---- bounds --------------------------------------------------------------------

/// The maximum number of Nodes that the judge tracks and the Kubernetes client watches. It is a
/// third more than 15,000, three times the size that Kubernetes is tested to, so a rollout that
/// surges whole pools fits.
pub const NODES_MAX: usize = 20_000;
/// The maximum number of members remembered while their Node has not been listed yet.
pub const MEMBERS_MAX: usize = NODES_MAX;
/// The maximum number of accusers kept per node: ten observers, the members that probe indirectly
/// for them, and verifiers.
pub(crate) const ACCUSERS_MAX: usize = 32;
/// The maximum number of aggregators tracked; three are deployed.
pub(crate) const AGGREGATORS_MAX: usize = 16;
/// The maximum number of observers kept per member. The mesh assigns 10, or all others in a mesh of
/// up to 11 members.
pub(crate) const OBSERVERS_MAX: usize = 16;
/// The maximum number of observers used as verifiers in one round, in addition to aggregators.
pub(crate) const OBSERVERS_ASKED_MAX: usize = 5;
/// The maximum number of those observers from the subject's own zone, if other zones have
/// observers.
pub(crate) const OBSERVERS_INSIDE: usize = 1;
/// The number of rounds kept per suspicion: enough for the two that decide and for late answers.
pub(crate) const ROUNDS_KEPT: usize = 6;
/// How long a verifier's answer is accepted after the request: a TCP and TLS check of about 1 s,
/// plus a margin for slow verifiers.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The maximum number of unanswered verification requests: three rounds of a mass failure in a
/// cluster of 5,000, with every node acting as a verifier.
pub const ASKS_MAX: usize = 16_384;
/// The maximum number of nodes verified in one round; with 8 verifiers each that is 210 datagrams.
pub(crate) const SUSPICIONS_PER_ROUND_MAX: usize = 1_000;
/// The maximum number of addresses checked per node: two IP families with two interfaces each.
pub(crate) const ADDRESSES_MAX: usize = swimlet_protocol::ADDRESSES_MAX;
/// The default kubelet port, used for Nodes that report none.
pub(crate) const KUBELET_PORT: u16 = 10_250;
/// The maximum number of accusers whose refuted reports are counted; the oldest is evicted first.
pub(crate) const REFUTED_ACCUSERS_MAX: usize = 1_024;
/// The maximum number of reverted marks remembered.
pub(crate) const REVERTS_KEPT: usize = 64;
/// The maximum number of agents tracked after their Node was deleted. A scale-down removes a few
/// dozen at a time, and their hosts are gone minutes later.
pub(crate) const ORPHANS_MAX: usize = 1_024;
/// How long after its Node's deletion a live host is no longer assumed to be shutting down. An
/// autoscaler deletes the machine first, and a cloud controller checks for it every 5 s.
pub(crate) const ORPHAN_AFTER: Duration = Duration::from_secs(300);
/// The maximum number of outputs waiting to be polled. The caller drains them after each input, so
/// only a mass failure fills the queue; dropped outputs are decided again at the next tick.
pub(crate) const OUTPUTS_MAX: usize = 65_536;

// ---- tick scheduling -----------------------------------------------------------

/// The interval between evaluations of open suspicions; new input brings the next one forward.
pub(crate) const TICK_OPEN: Duration = Duration::from_millis(100);
/// The minimum time between two evaluations, except for [`TICK_AWAITED`].
pub(crate) const TICK_MIN: Duration = Duration::from_millis(50);
/// The minimum time between two evaluations when few suspicions are open and one gets what it waits for:
/// its next round, its verifiers' answers or its Lease. Each mark waits for all three in turn.
pub(crate) const TICK_AWAITED: Duration = Duration::from_millis(10);
/// The minimum time between two evaluations when many suspects have a mark, and few lack one. Most then only wait for
/// their Node's delay. Evaluating one takes up to 30 µs, so a lost zone takes a quarter of an aggregator's CPU request.
pub(crate) const TICK_MARKED: Duration = Duration::from_millis(200);
/// The maximum number of open suspicions that counts as few. That many add little to the count of all
/// nodes that each evaluation makes.
pub(crate) const FEW_SUSPICIONS_MAX: usize = 100;
/// The interval between evaluations when no suspicion is open; they check for silent agents and update
/// the circuit breakers.
pub(crate) const TICK_IDLE: Duration = Duration::from_secs(1);
/// The number of undecided suspicions above which each gets only the rounds that its mark needs.
pub(crate) const MANY_SUSPICIONS: usize = 16;
/// Rounds due within this time go out together, so that suspicions share datagrams.
pub(crate) const ROUND_SLACK: Duration = Duration::from_millis(150);

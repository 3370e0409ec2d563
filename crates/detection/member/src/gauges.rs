//! Exports a member's state and counters as metrics.

use swimlet_process::catalogue;
use swimlet_protocol::{MemberState, Moment};
use swimlet_roles::Member;
use swimlet_transport::Transport;

pub(super) fn export(member: &Member, transport: &Transport, now: Moment) {
    let mesh = member.mesh();
    for state in [
        MemberState::Alive,
        MemberState::Suspect,
        MemberState::Down,
        MemberState::Left,
    ] {
        let count = mesh.count(state);
        metrics::gauge!(catalogue::MEMBERS, "state" => state.to_string()).set(count as f64);
    }
    metrics::gauge!(catalogue::LOCAL_HEALTH).set(f64::from(mesh.health()));
    metrics::gauge!(catalogue::DELAY).set(mesh.delay().recent().as_secs_f64());
    metrics::gauge!(catalogue::PATHS).set(member.verifier().paths(now) as f64);
    metrics::gauge!(catalogue::LINKS).set(transport.links() as f64);
    metrics::gauge!(catalogue::RECEIVE_BUFFER).set(transport.receive_buffer() as f64);
    if let Some(round_trip) = transport.round_trip() {
        metrics::gauge!(catalogue::ROUND_TRIP).set(round_trip.as_secs_f64());
    }
    let revocations = transport.revocations();
    metrics::gauge!(catalogue::REVOKED).set(revocations.count() as f64);
    for (what, count) in transport.stats().iter() {
        metrics::counter!(catalogue::TRANSPORT, "what" => what).absolute(count);
    }
    export_mesh(mesh.stats());
    metrics::counter!(catalogue::MESH_DROPS, "reason" => "port")
        .absolute(member.stats().ports_refused);
    let verifier = member.verifier().stats();
    let queues = member.stats();
    for (queue, count) in [
        ("unsent", queues.unsent_dropped),
        ("member_outputs", queues.outputs_dropped),
        ("verification", verifier.requests_refused),
        ("port_checks", verifier.checks_untried),
        ("baseline", verifier.baseline_overflow),
        ("verifier_outputs", verifier.outputs_overflow),
        ("revocations", revocations.dropped()),
    ] {
        metrics::counter!(catalogue::QUEUE_DROPS, "queue" => queue).absolute(count);
    }
}

fn export_mesh(stats: swimlet_mesh::Stats) {
    for (result, count) in [("acked", stats.acks), ("missed", stats.misses)] {
        metrics::counter!(catalogue::PROBES, "result" => result).absolute(count);
    }
    for (reason, count) in [
        ("unknown", stats.dropped_unknown),
        ("stranger", stats.dropped_stranger),
        ("role", stats.dropped_role),
        ("generation", stats.dropped_generation),
        ("unasked", stats.dropped_unasked),
        ("stale", stats.dropped_stale),
        ("full", stats.dropped_full),
        ("busy", stats.dropped_busy),
        ("outputs", stats.dropped_outputs),
        ("claims", stats.claims_dropped),
        ("reports", stats.reports_dropped),
        ("news", stats.news_dropped),
    ] {
        metrics::counter!(catalogue::MESH_DROPS, "reason" => reason).absolute(count);
    }
}

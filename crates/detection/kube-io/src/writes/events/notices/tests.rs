use super::*;

fn node() -> NodeName {
    "a".parse().unwrap()
}

fn every_notice() -> Vec<Notice> {
    let breakers = [
        Breaker::Quorum,
        Breaker::PoolLimit,
        Breaker::ZoneConfirmation,
        Breaker::AgentsLeft,
    ];
    let on = breakers.map(|breaker| Notice::BrakeOn { breaker });
    let off = breakers.map(|breaker| Notice::BrakeOff { breaker });
    let others = [
        Notice::CoveredByNone { left: 40 },
        Notice::ApiCutOffMany { nodes: 12 },
        Notice::UnsafeLeases,
        Notice::AgentMissing { node: node() },
        Notice::MeshCutOff { node: node() },
        Notice::TakenBack { node: node() },
        Notice::NodeDeleted { node: node() },
        Notice::Unverifiable {
            node: node(),
            witnesses: 1,
            need: 3,
        },
        Notice::Withheld {
            node: node(),
            rule: Rule::Hold,
        },
    ];
    on.into_iter().chain(off).chain(others).collect()
}

/// The API server rejects an Event that exceeds a limit in `validation/events.go`.
#[test]
fn every_notice_is_within_the_limits_of_an_event() {
    for notice in every_notice() {
        let (_, note) = event_of(&notice);
        assert!(
            note.note.len() <= super::super::NOTE_BYTES_MAX,
            "{notice:?}"
        );
        assert!(!note.reason.is_empty() && note.reason.len() <= 128);
        assert!(!note.action.is_empty() && note.action.len() <= 128);
        assert!(["Warning", "Normal"].contains(&note.kind));
    }
}

#[test]
fn notices_are_deduplicated_by_subject_and_not_by_their_numbers() {
    let key = |notice: &Notice| {
        let (_, note) = event_of(notice);
        (note.reason, note.dedup_key)
    };
    let unverifiable = |witnesses| Notice::Unverifiable {
        node: node(),
        witnesses,
        need: 3,
    };
    assert_eq!(key(&unverifiable(0)), key(&unverifiable(2)));
    let on = |breaker| Notice::BrakeOn { breaker };
    assert_ne!(
        key(&on(Breaker::PoolLimit)),
        key(&on(Breaker::ZoneConfirmation))
    );
    let keys: std::collections::BTreeSet<_> = every_notice().iter().map(key).collect();
    assert_eq!(keys.len(), every_notice().len());
}

/// An operator needs two facts from this Event: which limit applies, and that nodes are
/// still marked beyond it.
#[test]
fn the_share_event_names_the_pools_limit_and_its_exception() {
    let tripped = breaker_tripped(Breaker::PoolLimit).note;
    for words in ["maxMarked", "heartbeats have also stopped"] {
        assert!(tripped.contains(words), "{tripped}");
    }
    assert!(suppressed(Rule::PoolLimit).note.contains("maxMarked"));
    assert!(suppressed(Rule::SharedCause).note.contains("shared cause"));
}

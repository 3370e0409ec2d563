use super::*;

fn admission() -> Admission {
    Admission {
        max: 6,
        retry_above: 2,
        per_ip_max: 3,
        in_progress: Arc::default(),
    }
}

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

fn begin(admission: &Admission, from: IpAddr, validated: bool) -> Permit {
    match admission.decide(from, validated) {
        Admit::Begin(permit) => permit,
        other => panic!("{other:?}"),
    }
}

/// Spoofed handshakes fill only the slots below the Retry threshold, and do not count against the
/// limit of the address that they spoof.
#[test]
fn unvalidated_addresses_get_a_retry_at_the_threshold() {
    let admission = admission();
    let _spoofed = [
        begin(&admission, ip(1), false),
        begin(&admission, ip(1), false),
    ];
    for last in 1..100 {
        assert!(matches!(admission.decide(ip(last), false), Admit::Retry));
    }
    let _validated: Vec<Permit> = (0..3).map(|_| begin(&admission, ip(1), true)).collect();
    assert_eq!(admission.in_progress(), 5);
}

/// One address cannot use all slots.
#[test]
fn a_validated_address_is_refused_at_the_per_ip_limit() {
    let admission = admission();
    let mut permits: Vec<Permit> = (0..3).map(|_| begin(&admission, ip(1), true)).collect();
    assert!(matches!(admission.decide(ip(1), true), Admit::Refuse));
    let _other = begin(&admission, ip(2), true);
    permits.pop();
    let _again = begin(&admission, ip(1), true);
}

#[test]
fn at_the_handshake_limit_only_validated_addresses_get_a_refusal() {
    let admission = admission();
    let permits: Vec<Permit> = (0..6).map(|n| begin(&admission, ip(n), true)).collect();
    assert!(matches!(admission.decide(ip(9), true), Admit::Refuse));
    assert!(matches!(admission.decide(ip(9), false), Admit::Ignore));
    drop(permits);
    assert_eq!(admission.in_progress(), 0);
    assert!(lock(&admission.in_progress).by_ip.is_empty());
}

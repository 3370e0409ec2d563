use super::*;

const DEAD: &str = "dead";

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

/// A slice's family and port names, and its endpoints' hosts. One that ends in `-unready` is not ready.
type Slice<'a> = (&'a str, &'a [&'a str], &'a [&'a str]);

fn service_of(slices: &[Slice]) -> Service {
    let mut service = Service::new("web", false);
    for (family, ports, hosts) in slices {
        let kind = SliceKind {
            family: (*family).to_owned(),
            ports: ports.iter().map(ToString::to_string).collect(),
        };
        let endpoints = hosts
            .iter()
            .map(|host| (name(host), !host.ends_with("-unready")));
        service.add_slice(kind, endpoints);
    }
    service
}

fn service(hosts: &[&str]) -> Service {
    service_of(&[("IPv4", &["http"], hosts)])
}

fn behind(services: impl IntoIterator<Item = Service>) -> PodFacts {
    PodFacts {
        readiness: Readiness::Ready,
        traits: Traits {
            owner: Owner::ReplicaSet,
            ..Traits::default()
        },
        context: Some(PodContext {
            services: services.into_iter().map(Arc::new).collect(),
            is_outdated: false,
        }),
    }
}

fn replica() -> PodFacts {
    behind([service(&[DEAD, "sound"])])
}

fn should_if(order: PodOrder, was_draining: bool, pod: &PodFacts) -> Should {
    let basis = OrderBasis {
        was_draining,
        agent_known_for: Duration::from_secs(60),
        ..OrderBasis::default()
    };
    let situation = Situation {
        node: &name(DEAD),
        order,
        basis: &basis,
        suspects: &[name("suspect")].into(),
    };
    decide(situation, pod)
}

fn first(pod: &PodFacts) -> Should {
    should_if(PodOrder::MarkReplicas, false, pod)
}

const LEAVES: Should = Should::Mark(MarkReason::Replica);

fn is_last() -> Should {
    Should::Wait(Obstacle::LastEndpoint("web".into()))
}

#[test]
fn each_service_must_keep_a_ready_endpoint_on_a_host_without_a_case() {
    assert_eq!(first(&replica()), LEAVES);
    for hosts in [
        &[DEAD][..],
        &[DEAD, DEAD],
        &[DEAD, "suspect"],
        &[DEAD, "b-unready"],
    ] {
        assert_eq!(first(&behind([service(hosts)])), is_last(), "{hosts:?}");
        let both = behind([service(&[DEAD, "sound"]), service(hosts)]);
        assert_eq!(first(&both), is_last(), "{hosts:?}");
    }
}

#[test]
fn it_must_keep_one_for_each_family_and_port_name_that_the_pod_serves() {
    let own: Slice = ("IPv4", &["http", "admin"], &[DEAD]);
    let cases: [(&[Slice], _); 5] = [
        (&[own, ("IPv4", &["http"], &["b"])], is_last()),
        (&[own, ("IPv6", &["http", "admin"], &["b"])], is_last()),
        (&[("IPv4", &[], &[DEAD]), ("IPv6", &[], &["b"])], is_last()),
        (
            &[
                own,
                ("IPv4", &["http"], &["b"]),
                ("IPv4", &["admin"], &["c"]),
            ],
            LEAVES,
        ),
        (
            &[
                ("IPv4", &["http"], &[DEAD, "b"]),
                ("IPv4", &["other"], &["suspect"]),
            ],
            LEAVES,
        ),
    ];
    for (slices, expected) in cases {
        assert_eq!(first(&behind([service_of(slices)])), expected, "{slices:?}");
    }
}

#[test]
fn a_pod_waits_without_a_service_or_with_a_node_local_one() {
    let no_service = Should::Wait(Obstacle::NoService);
    assert_eq!(first(&behind([])), no_service);
    assert_eq!(first(&behind([service(&["b", "c"])])), no_service);
    let mut local = service(&[DEAD, "b"]);
    local.is_node_local = true;
    let both = behind([service(&[DEAD, "b"]), local]);
    assert_eq!(
        first(&both),
        Should::Wait(Obstacle::NodeLocal("web".into()))
    );
}

type Flaw = (fn(&mut PodFacts), Obstacle);

const OWN_FLAWS: [Flaw; 7] = [
    (
        |pod| pod.traits.waits_for_node = Some(true),
        Obstacle::Annotated,
    ),
    (|pod| pod.traits.owner = Owner::Other, Obstacle::Stateful),
    (|pod| pod.traits.has_claim = true, Obstacle::Stateful),
    (|pod| pod.traits.is_selected = true, Obstacle::Stateful),
    (|pod| pod.traits.has_gate = true, Obstacle::ReadinessGate),
    (|pod| pod.traits.is_agent = true, Obstacle::Agent),
    (
        |pod| pod.traits.is_node_critical = true,
        Obstacle::NodeCritical,
    ),
];

#[test]
fn each_obstacle_delays_a_pod_until_the_second_step_unless_its_annotation_overrides_it() {
    let others: [Flaw; 3] = [
        (|pod| pod.context = None, Obstacle::Unread),
        (
            |pod| pod.context.as_mut().unwrap().is_outdated = true,
            Obstacle::Outdated,
        ),
        (|pod| *pod = behind([]), Obstacle::NoService),
    ];
    for (flaw, obstacle) in OWN_FLAWS.into_iter().chain(others) {
        let mut pod = replica();
        flaw(&mut pod);
        assert_eq!(first(&pod), Should::Wait(obstacle));
        for order in [PodOrder::MarkAll, PodOrder::MarkRemaining] {
            assert_eq!(
                should_if(order, true, &pod),
                Should::Mark(MarkReason::NodeFailed)
            );
        }
        pod.traits.waits_for_node = Some(false);
        let on_a_cordoned_node = should_if(PodOrder::MarkReplicas, true, &pod);
        assert_eq!(on_a_cordoned_node, Should::Mark(MarkReason::Annotated));
    }
}

#[test]
fn on_a_draining_node_only_the_pods_of_daemon_sets_leave_early() {
    let mut pod = replica();
    assert_eq!(
        should_if(PodOrder::MarkReplicas, true, &pod),
        Should::Wait(Obstacle::Drain)
    );
    pod.traits.owner = Owner::DaemonSet;
    assert_eq!(should_if(PodOrder::MarkReplicas, true, &pod), LEAVES);
}

const fn marked(seconds: u64, is_healthy: bool) -> Readiness {
    let age = Duration::from_secs(seconds);
    Readiness::Marked { age, is_healthy }
}

#[test]
fn a_marked_pod_returns_only_with_its_host() {
    let mut pod = behind([service(&[DEAD])]);
    pod.readiness = marked(10, true);
    for order in [
        PodOrder::MarkReplicas,
        PodOrder::MarkAll,
        PodOrder::Wait,
        PodOrder::Leave,
    ] {
        assert_eq!(should_if(order, false, &pod), Should::Stay);
    }
    assert_eq!(should_if(PodOrder::Restore, true, &pod), Should::Restore);
}

#[test]
fn only_our_mark_of_a_healthy_pod_under_the_same_agent_is_restored_and_never_a_databases() {
    let restore = |readiness, flaw: fn(&mut PodFacts)| {
        let mut pod = PodFacts {
            readiness,
            ..replica()
        };
        flaw(&mut pod);
        should_if(PodOrder::Restore, false, &pod)
    };
    for readiness in [
        marked(10, false),
        marked(60, true),
        Readiness::NotReady,
        Readiness::Ready,
    ] {
        assert_eq!(restore(readiness, |_| {}), Should::Stay, "{readiness:?}");
    }
    for (flaw, obstacle) in OWN_FLAWS {
        assert_eq!(
            restore(marked(10, true), flaw),
            Should::Stay,
            "{obstacle:?}"
        );
    }
    let marked_again = Should::Mark(MarkReason::ContainersNotReady);
    assert_eq!(restore(Readiness::Outdated, |_| {}), marked_again);
}

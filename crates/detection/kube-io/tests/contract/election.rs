//! Leader election, and the API server health that is derived from its calls.

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams};
use swimlet_fake_api::{Answer, StatusCode, Verb};
use swimlet_judge::{ApiHealth, Input};
use swimlet_kube_io::{Mode, pause_annotation, pause_value};

use crate::pending_pods::pause;
use crate::server::Server;
use crate::support::{reached, request_to, start, value};
use swimlet_fixtures::kube_client::{PATIENCE, QUICK, Running, config, until};

pub(crate) async fn a_stopped_leader_is_replaced(server: Server) {
    let first = start(&server, Mode::Observe);
    first.leads().await;
    let second = config("agg-1", Mode::Observe);
    let second = Running::start(server.config(), second);
    let handle = second.handle.clone();
    until("the second sees the first", async || {
        handle.holder().as_deref() == Some("agg-0")
    })
    .await;
    assert!(first.handle.leadership().leads());
    assert!(!second.handle.leadership().leads());
    first.stopped().await.unwrap();
    second.leads().await;
    until("the Lease has the new holder", async || {
        handle.holder().as_deref() == Some("agg-1")
    })
    .await;
}

pub(crate) async fn a_leader_that_loses_the_api_server_stops_leading(server: Server) {
    let mut quick = config("agg-0", Mode::Observe);
    quick.election.timing = QUICK;
    let mut kube = Running::start(server.config(), quick);
    kube.next("leadership", |input| {
        (input == Input::Leadership(true)).then_some(())
    })
    .await;
    let leadership = kube.handle.leadership();
    server.away().await.unwrap();
    kube.next("the end of leadership", |input| {
        (input == Input::Leadership(false)).then_some(())
    })
    .await;
    assert!(!leadership.leads(), "an old copy must expire too");
    server.back().await.unwrap();
    kube.leads().await;
    let stopped = tokio::time::timeout(PATIENCE, kube.stopped())
        .await
        .unwrap();
    stopped.unwrap();
}

/// An outage would reset the judge's failure timers.
pub(crate) async fn one_failed_call_is_no_outage_and_two_are(server: Server) {
    let mut kube = start(&server, Mode::Observe);
    kube.leads().await;
    let stats = kube.handle.stats().election.clone();
    let calls = || {
        swimlet_fake_api::Matcher::any()
            .resource("leases")
            .name("swimlet-aggregator")
    };
    for _ in 0..3 {
        let (failures, renewals) = (value(&stats.failures), value(&stats.renewals));
        server.answer_next(1, calls(), Answer::internal_error());
        until("a call fails and others do not", async || {
            value(&stats.failures) > failures && value(&stats.renewals) > renewals + 1
        })
        .await;
    }
    let mut reported = Vec::new();
    while let Ok(input) = kube.inputs.try_recv() {
        if let Input::Api(health) = input {
            reported.push(health);
        }
    }
    assert_eq!(reported, [ApiHealth::Working]);
    server.answer_all(calls(), Answer::internal_error());
    for health in [ApiHealth::Failing, ApiHealth::Working] {
        kube.next("the change of API server health", |input| {
            (input == Input::Api(health)).then_some(())
        })
        .await;
        server.clear_answers();
    }
    assert!(
        kube.handle.leadership().leads(),
        "the renew deadline has not passed"
    );
}

/// The end of such an outage would make the judge distrust missing echoes for 50 s.
pub(crate) async fn the_time_before_the_first_response_is_no_outage(server: Server) {
    let mut first_read = server.hold(request_to(Verb::Get, "leases").name("swimlet-aggregator"));
    let mut kube = start(&server, Mode::Observe);
    reached(&mut first_read).await;
    // Of the inputs about the election, this one comes last.
    kube.next("the initial role", |input| {
        assert!(!matches!(input, Input::Api(_)), "{input:?}");
        (input == Input::Leadership(false)).then_some(())
    })
    .await;
    assert_eq!(kube.handle.readiness().api, ApiHealth::Failing);
    drop(first_read);
    kube.next("a working API server", |input| {
        (input == Input::Api(ApiHealth::Working)).then_some(())
    })
    .await;
}

pub(crate) async fn the_leader_ends_a_pause_at_its_expiry(server: Server) {
    let client = server.client().unwrap();
    let mut kube = start(&server, Mode::Enforce);
    kube.leads().await;
    let is = |paused| move |input| (input == Input::Paused(paused)).then_some(());
    let pause_for = async |duration| {
        let end = jiff::Timestamp::now() + duration;
        pause(&client, Some(&pause_value(Some(end), "why"))).await;
        end
    };
    // This pause outlasts any slow request.
    pause_for(jiff::SignedDuration::from_hours(1)).await;
    kube.next("the pause", is(true)).await;
    let end = pause_for(jiff::SignedDuration::from_secs(5)).await;
    kube.next("its end", is(false)).await;
    assert!(jiff::Timestamp::now() >= end);
    let leases = Api::<Lease>::namespaced(client.clone(), "swimlet-system");
    let lease = leases.get("swimlet-aggregator").await.unwrap();
    assert_eq!(pause_annotation(&lease), None);
}

pub(crate) async fn a_pause_outlasts_the_deletion_of_the_lease(server: Server) {
    const NAME: &str = "swimlet-aggregator";
    let client = server.client().unwrap();
    let leases = Api::<Lease>::namespaced(client.clone(), "swimlet-system");
    let delete = async || leases.delete(NAME, &DeleteParams::default()).await.unwrap();
    let mut first = start(&server, Mode::Enforce);
    first.leads().await;
    pause(&client, Some("why")).await;
    first
        .next("the pause", |input| {
            (input == Input::Paused(true)).then_some(())
        })
        .await;

    delete().await;
    until("there is a new Lease", async || {
        leases.get(NAME).await.is_ok()
    })
    .await;
    assert_eq!(
        pause_annotation(&leases.get(NAME).await.unwrap()),
        Some("why")
    );

    // This time, an aggregator that never saw the pause creates the Lease.
    first.handle.stand(false);
    until("it is released", async || {
        first.handle.holder().as_deref() == Some("")
    })
    .await;
    delete().await;
    let second = Running::start(server.config(), config("agg-1", Mode::Enforce));
    second.leads().await;
    until("the new leader is paused", async || {
        second.handle.pause().is_some()
    })
    .await;
    while let Ok(input) = first.inputs.try_recv() {
        assert_ne!(input, Input::Paused(false));
    }

    pause(&client, None).await;
    until("both resume", async || {
        first.handle.pause().or(second.handle.pause()).is_none()
    })
    .await;
}

/// An API server that runs through the restore keeps its watch cache, so the Node watch sees nothing.
pub(crate) async fn an_older_lease_shows_a_restore_of_etcd_until_it_has_caught_up(server: Server) {
    let kube = start(&server, Mode::Observe);
    kube.leads().await;
    assert!(!kube.handle.is_rolled_back());
    let leases = Api::<Lease>::namespaced(server.client().unwrap(), "swimlet-system");
    let mut ahead = leases.get("swimlet-aggregator").await.unwrap();
    ahead.metadata.resource_version = Some("900000000".to_owned());
    let ahead = Answer::json(StatusCode::OK, &serde_json::json!(ahead));
    let renewals = || request_to(Verb::Update, "leases");
    server.answer_next(1, renewals(), ahead.clone());
    until("the rollback shows", async || kube.handle.is_rolled_back()).await;
    server.answer_all(renewals(), ahead);
    until("it has ended", async || !kube.handle.is_rolled_back()).await;
}

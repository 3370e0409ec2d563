//! A fence is interrupted at each of its steps: no pod runs twice, and no taint stays.

use serde_json::json;
use swimlet_e2e::SOON;
use swimlet_rig::eventually;

use crate::lab::Lab;
use crate::machine::{Event, Script, Step};

/// The steps of a fence that nothing interrupts.
const STEPS: [Step; 10] = [
    Step::Pending,
    Step::Admitted,
    Step::PoweringOff,
    Step::PoweredOff,
    Step::Releasing,
    Step::Tainted,
    Step::PodDeleted,
    Step::Released,
    Step::Returning,
    Step::Completed,
];

/// The event comes after the fence is aborted, and before its taint is removed.
fn once_aborted(event: Event) -> Script {
    [(Step::Tainted, Event::Return), (Step::Aborted, event)].into()
}

async fn run_scripts(scripts: Vec<(String, Script)>) -> Lab {
    let lab = Lab::start(scripts.clone()).await;
    let mut method = lab.bmcs.redfish_method(0);
    method["timeoutSeconds"] = json!(15);
    lab.set_policy(json!([method]), "Always").await;
    // A fence that may have sent a power command stays open for a minute after its timeout.
    let recovery = eventually(8 * SOON, "every node to recover", async || {
        for machine in lab.machines.values() {
            machine.lock().await.ensure_recovered().await?;
            // The machines and the fencer need the API server too.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        Ok(Some(()))
    });
    lab.run(async { recovery.await.unwrap() }).await;
    for (name, script) in scripts {
        let machine = lab.machines[&name].lock().await;
        let (step, event) = script[0];
        let ends_by = |last| step <= last && !matches!(event, Event::Kill | Event::Restore);
        assert_eq!(machine.has_pod().await, ends_by(Step::Tainted), "{name}");
        assert_eq!(
            machine.power_cuts == 0,
            ends_by(Step::PoweringOff),
            "{name}"
        );
    }
    lab
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_recovers_from_a_fencer_crash_at_every_step() {
    let lab = run_scripts(vec![
        (
            "completed".into(),
            STEPS.map(|step| (step, Event::Kill)).into(),
        ),
        ("aborted".into(), once_aborted(Event::Kill)),
    ])
    .await;
    assert_eq!(lab.fencers.lock().await.len(), STEPS.len() + 2);
    assert_eq!(lab.machines["completed"].lock().await.power_cuts, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fences 44 machines for minutes; .ci/full runs it"]
async fn a_fence_ends_safely_if_its_node_returns_or_is_deleted_at_any_step() {
    let mut scripts = Vec::new();
    for event in [
        Event::Return,
        Event::Delete,
        Event::Register,
        Event::Restore,
    ] {
        let name = |step: Step| format!("{event:?}-{step:?}").to_lowercase();
        scripts.extend(STEPS.map(|step| (name(step), [(step, event)].into())));
        scripts.push((name(Step::Aborted), once_aborted(event)));
    }
    run_scripts(scripts).await;
}

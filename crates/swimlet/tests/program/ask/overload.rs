//! A leader that is kept from running, as under a CPU limit.

use rustix::process::{Pid, Signal, kill_process};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_leader_shows_in_status_doctor_and_its_metric() {
    let mut place = Place::new(20).await;
    place.start_aggregator().await;
    let pid = Pid::from_child(place.aggregator.as_ref().unwrap());
    for command in ["status", "doctor"] {
        place.until(command, |place| {
            // Together these exceed a quarter of 30 s, so a slow command does not dilute them.
            for _ in 0..3 {
                // The leader renews its Lease meanwhile.
                std::thread::sleep(Duration::from_secs(2));
                kill_process(pid, Signal::STOP).unwrap();
                std::thread::sleep(Duration::from_secs(3));
                kill_process(pid, Signal::CONT).unwrap();
            }
            let page = words(&place.ask(&[command]));
            page.contains("leader on node-1 is overloaded")
                && page.contains("raise their CPU request")
        });
    }
    let metrics = raw(&place.address, "/metrics", "");
    let mut lines = metrics.lines();
    let ratio = lines.find_map(|line| line.strip_prefix("swimlet_aggregator_late_ratio "));
    assert!(ratio.unwrap().parse::<f64>().unwrap() > 0.0, "{metrics}");
}

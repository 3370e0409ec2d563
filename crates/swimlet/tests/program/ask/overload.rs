//! A leader that is kept from running, as under a CPU limit.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_leader_shows_in_status_doctor_and_its_metric() {
    let mut place = Place::new(20).await;
    place.start_aggregator().await;
    let pid = place.aggregator.as_ref().unwrap().id().to_string();
    let signal = |name| {
        let status = Command::new("kill").args(["-s", name, &pid]).status();
        assert!(status.unwrap().success());
    };
    for command in ["status", "doctor"] {
        place.until(command, |place| {
            signal("STOP");
            std::thread::sleep(Duration::from_secs(3));
            signal("CONT");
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

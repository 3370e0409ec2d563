//! The open fences on the status page.

use swimlet_fake_api::{Answer, Matcher};
use swimlet_fixtures::fencing::{set_status, stalled_fence};

use super::*;

/// A fence's message can quote a device or the API server.
#[tokio::test(flavor = "multi_thread")]
async fn fences_are_shown_as_text_until_they_end_and_without_an_aggregator() {
    let mut leader = Leader::start("fences", cluster(3, |_| false)).await;
    let dashboard = leader.dashboard(program());
    let mut browser = Browser::start(leader.folder.path());
    browser.open(&dashboard.url, WINDOW);
    browser.until("#headline", "No node is down");
    let is_hidden = "document.querySelector('#fences').hidden";
    assert_eq!(browser.eval(is_hidden), true);

    stalled_fence(leader.fake_api(), "db-1", EVIL).await;
    stalled_fence(leader.fake_api(), "db-2", "").await;
    browser.until("#fences", "2 open fences, 2 stalled");
    assert_eq!(browser.eval(is_hidden), false);
    for part in [
        "Pending, stalled",
        "NoProof: <img src=x onerror=hacked=1>\"'><script>hacked=1</script>\\u{202e}gnp",
        "swimlet fence db-1 --kubeconfig ",
    ] {
        browser.until("#fences-list", part);
    }
    let made = "[typeof hacked, document.querySelectorAll('main img, main script').length].join()";
    assert_eq!(browser.eval(made), "undefined,0");
    assert_eq!(
        browser.eval(include_str!("contrast.js"))["faint"],
        json!([])
    );

    leader.die().await;
    browser.until("#word", "Unavailable");
    let ended = json!({ "phase": "Aborted" });
    set_status(leader.fake_api(), "NodeFence", "db-1", ended).await;
    browser.until("#fences", "1 open fence,");
    let lists = Matcher::any().resource("nodefences");
    leader.fake_api().answer_all(lists, Answer::forbidden("no"));
    browser.until("#fences", "not allowed to list nodefences.swimlet.dev");
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}

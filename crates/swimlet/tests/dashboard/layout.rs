//! The layout with 5,000 long names in a small window.

use super::*;

const NODES: usize = 5_000;
const SMALL: (u32, u32) = (800, 600);
/// The first node of the first zone.
const FAILED: usize = 0;
const SUFFIX: &str =
    ".general-purpose-workers.production.europe-west4-a.c.example-project.internal";
const CORNER: &str = "[document.querySelector('.cells canvas').getBoundingClientRect()]\
                      .flatMap((box) => [box.left, box.top])";

fn with_long_names(live: &Value) -> Value {
    serde_json::from_str(&live.to_string().replace(".eu.internal", SUFFIX)).unwrap()
}

fn long_name(index: usize) -> String {
    name(index).replace(".eu.internal", SUFFIX)
}

/// Sends a mouse event, and waits until the page has rendered its effect.
fn mouse(browser: &mut Browser, kind: &str, [x, y]: [f64; 2]) {
    let button = if kind == "mouseMoved" { "none" } else { "left" };
    let event = json!({ "type": kind, "x": x, "y": y, "button": button, "clickCount": 1 });
    browser.call("Input.dispatchMouseEvent", event);
    browser.eval("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_nodes_are_named_on_the_first_screen() {
    const DOWN: [usize; 3] = [17, 2_500, 4_999];
    let live = cluster(NODES, |index| DOWN.contains(&index));
    let leader = Leader::start("screen", with_long_names(&live)).await;
    let (_dashboard, mut browser) = open(&leader, SMALL);
    let visible = browser.eval(
        "[...document.querySelectorAll('#state button')]
            .filter((button) => button.getBoundingClientRect().bottom <= innerHeight)
            .map((button) => button.innerText)",
    );
    assert_eq!(visible, json!(DOWN.map(long_name)));

    let zone_lost = cluster(NODES, |index| index % 3 == 1);
    leader.become_(with_long_names(&zone_lost));
    browser.until("#down", "and 1,661 more");
    let fits = "document.querySelector('#state').getBoundingClientRect().bottom <= innerHeight";
    assert_eq!(browser.eval(fits), true);
    leader.end().await;
}

/// The caption, a longer banner, a new node and the open panel could each move it.
#[tokio::test(flavor = "multi_thread")]
async fn the_grid_does_not_move_under_the_pointer() {
    let live = cluster(NODES, |index| index == FAILED);
    let leader = Leader::start("pointer", with_long_names(&live)).await;
    let (_dashboard, mut browser) = open(&leader, SMALL);
    let corner = browser.eval(CORNER);
    let cell = [0, 1].map(|axis| corner[axis].as_f64().unwrap() + 3.0);
    mouse(&mut browser, "mouseMoved", cell);
    browser.until(".title span", &long_name(FAILED));
    assert_eq!(browser.eval(CORNER), corner);

    let mut live = cluster(NODES, |index| index < 4);
    let mut first = live["nodes"][6].clone();
    first[0] = json!("a-new-node");
    live["nodes"].as_array_mut().unwrap().push(first);
    leader.become_(with_long_names(&live));
    browser.until("#headline", "4 of 5,001 nodes are down");
    assert_eq!(browser.eval(CORNER), corner);

    mouse(&mut browser, "mousePressed", cell);
    mouse(&mut browser, "mouseReleased", cell);
    browser.until("#node dl", "Reported by");
    assert_eq!(browser.text("#node-title"), long_name(FAILED));
    let top = "document.querySelector('#zones').offsetTop - document.querySelector('#above').offsetHeight";
    let with_panel = browser.eval(top);
    browser.press("Escape");
    assert_eq!(browser.eval(top), with_panel);

    // The grid catches up when the pointer has left.
    mouse(&mut browser, "mouseMoved", [1.0, 1.0]);
    browser.eval("document.activeElement.blur(); document.querySelector('.cells').focus()");
    browser.until(".title span", "a-new-node");
    assert_eq!(browser.faults(), [&Value::Null; 0]);
    leader.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_focus_is_neither_lost_nor_hidden_behind_the_panel() {
    let leader = Leader::start("focus", cluster(30, |index| index == 0)).await;
    let (_dashboard, mut browser) = open(&leader, SMALL);
    // The search replaces the button that has opened the panel.
    open_panel(&mut browser, &name(0));
    browser.press("Escape");
    assert_eq!(browser.eval("document.activeElement.dataset.node"), name(0));

    open_panel(&mut browser, &name(0));
    let shift_tab = json!({ "type": "rawKeyDown", "key": "Tab", "code": "Tab", "windowsVirtualKeyCode": 9, "modifiers": 8 });
    browser.call("Input.dispatchKeyEvent", shift_tab);
    let state = "[document.activeElement.tagName, document.querySelector('#node').hidden]";
    assert_eq!(browser.eval(state), json!(["BUTTON", true]));
    leader.end().await;
}

//! When a silent control-plane node is reported.

use super::*;
use crate::tests::{at, node};

#[test]
fn each_step_of_a_silence_is_reported_once_and_a_second_apart() {
    let (mut hosts, mut nodes) = (ApiHosts::default(), Nodes::default());
    let slot = nodes.insert(node(1));
    nodes[slot].control_plane = true;
    let mut reports =
        |time, nodes: &Nodes| hosts.update(at(time), nodes).as_ref() == Some(nodes[slot].name());
    assert!(!reports(9, &nodes));
    nodes[slot].miss(10);
    assert!(reports(10, &nodes));
    nodes[slot].confirm(10);
    let confirmed = [10, 11, 12].map(|time| reports(time, &nodes));
    assert_eq!(confirmed, [false, true, false]);
}

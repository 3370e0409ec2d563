use super::*;
use crate::writer::fixtures::fresh;

/// Guards the marker's memory: a patch that is answered after the watch has shown the deletion
/// leaves no entry behind, and one that is answered before it leaves the Node to the marker.
#[test]
fn a_node_that_is_gone_by_the_answer_is_not_kept_for_the_marker() {
    let (fallen, roster) = (Fallen::default(), Roster::default());
    let node = fresh().node;
    roster.see(&fresh()).unwrap();
    fell(&fallen, &roster, &node, Some(1));
    assert!(fallen.all().contains_key(&node.uid));
    roster.forget(&node);
    fallen.forget(&node.uid);
    fell(&fallen, &roster, &node, Some(1));
    assert!(fallen.all().is_empty(), "its deletion was seen");
    let mut another = fresh();
    another.node.uid = "another".into();
    roster.see(&another).unwrap();
    fell(&fallen, &roster, &node, Some(1));
    assert!(fallen.all().is_empty(), "another bears the name");
}

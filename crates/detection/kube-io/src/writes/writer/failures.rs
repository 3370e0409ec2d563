//! Why marks failed, for `status`, `doctor` and `explain`.

use std::collections::VecDeque;

use swimlet_judge::WriteOutcome;
use swimlet_protocol::NodeName;

use crate::connection::fault::Fault;

/// The list is sent with every update of the status page, and many failures have one cause.
const NODES_MAX: usize = 64;

/// The latest fault of each node that awaits swimlet's mark, newest first.
#[derive(Debug, Default)]
pub(crate) struct Failures(VecDeque<(NodeName, Fault)>);

impl Failures {
    /// Records how an attempt ended. An attempt that sent no patch leaves the earlier fault.
    pub(super) fn record(&mut self, node: &NodeName, result: &Result<WriteOutcome, Fault>) {
        match result {
            Ok(WriteOutcome::Written | WriteOutcome::WouldWrite | WriteOutcome::Gone) => {
                self.forget(node);
            }
            Ok(_) => {}
            Err(fault) => {
                self.forget(node);
                self.0.push_front((node.clone(), fault.clone()));
                self.0.truncate(NODES_MAX);
            }
        }
    }

    pub(super) fn forget(&mut self, node: &NodeName) {
        self.0.retain(|(failed, _)| failed != node);
    }

    pub(crate) fn list(&self) -> Vec<(NodeName, Fault)> {
        self.0.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_faults_are_kept_until_a_mark_succeeds() {
        let node = |index: usize| format!("n{index}").parse::<NodeName>().unwrap();
        let mut failures = Failures::default();
        for index in 0..=NODES_MAX {
            failures.record(&node(index), &Err(Fault::Expired));
        }
        failures.record(&node(2), &Err(Fault::NotFound));
        failures.record(&node(2), &Ok(WriteOutcome::Superseded));
        failures.record(&node(3), &Ok(WriteOutcome::Written));
        let list = failures.list();
        assert_eq!(list.len(), NODES_MAX - 1);
        assert_eq!(list[0], (node(2), Fault::NotFound));
        let is_listed = |index| list.iter().any(|(name, _)| *name == node(index));
        assert_eq!([0, 1, 3].map(is_listed), [false, true, false]);
    }
}

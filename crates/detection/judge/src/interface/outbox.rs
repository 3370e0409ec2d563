//! The bounded queue of outputs.

use std::collections::VecDeque;

use crate::constants::OUTPUTS_MAX;
use crate::interface::output::{Notice, Output};

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    outputs: VecDeque<Output>,
    dropped: u64,
}

impl Outbox {
    /// Queues an output, and returns whether there was room.
    pub(crate) fn push(&mut self, output: Output) -> bool {
        let room = self.outputs.len() < OUTPUTS_MAX;
        if room {
            self.outputs.push_back(output);
        } else {
            self.dropped += 1;
        }
        room
    }

    pub(crate) fn notify(&mut self, notices: impl IntoIterator<Item = Notice>) {
        for notice in notices {
            self.push(Output::Notice(notice));
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }
}

//! Collects the output of a run. Nothing in here is visible to the simulated members.

use swimlet_protocol::Moment;

use crate::event::Event;
use crate::record::{Counters, MemberId, Record, Traffic, What};
use crate::trace::Trace;

/// The records, counters and trace hash of a run.
pub(crate) struct Recorder {
    records: Vec<Record>,
    /// Whether [`What::Held`] and [`What::Accused`] are recorded.
    views: bool,
    /// The aggregators that believe that they lead, in the order in which they learned it.
    leaders: Vec<MemberId>,
    counters: Counters,
    /// Indexed by member; as long as the highest member that has sent anything.
    traffic: Vec<Traffic>,
    trace: Trace,
}

impl Recorder {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            records: Vec::new(),
            views: true,
            leaders: Vec::new(),
            counters: Counters::default(),
            traffic: Vec::new(),
            trace: Trace::new(seed),
        }
    }

    pub(crate) fn record(&mut self, at: Moment, what: What) {
        self.records.push(Record { at, what });
    }

    /// Counts an event that is about to be handled, and adds it to the trace.
    pub(crate) fn record_event(&mut self, at: Moment, event: &Event) {
        self.counters.events += 1;
        if let Some((kind, a, b)) = event.trace_fields() {
            self.trace.event(at, kind, a, b);
        }
    }

    pub(crate) fn records(&self) -> &[Record] {
        &self.records
    }

    pub(crate) fn take_records(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.records)
    }

    pub(crate) fn records_views(&self) -> bool {
        self.views
    }

    pub(crate) fn record_views(&mut self, on: bool) {
        self.views = on;
    }

    /// The aggregator that most recently learned that it leads, of those that have not stopped leading.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.leaders.last().copied()
    }

    pub(crate) fn record_leadership(&mut self, at: Moment, member: MemberId, leads: bool) {
        let was_latest = self.leader() == Some(member);
        self.leaders.retain(|leader| *leader != member);
        if leads {
            self.leaders.push(member);
            self.record(at, What::Leads { member });
        } else if was_latest {
            self.record(at, What::Follows { member });
        }
    }

    /// The counters, for incrementing.
    pub(crate) fn count(&mut self) -> &mut Counters {
        &mut self.counters
    }

    pub(crate) fn count_sent(&mut self, member: MemberId, datagrams: u64, bytes: u64) {
        let index = member.0 as usize;
        if self.traffic.len() <= index {
            self.traffic.resize(index + 1, Traffic::default());
        }
        self.traffic[index].datagrams += datagrams;
        self.traffic[index].bytes += bytes;
        self.counters.datagrams_sent += datagrams;
        self.counters.bytes_sent += bytes;
    }

    pub(crate) fn traffic(&self, member: MemberId) -> Traffic {
        let traffic = self.traffic.get(member.0 as usize);
        traffic.copied().unwrap_or_default()
    }

    pub(crate) fn counters(&self) -> Counters {
        let sent = self.traffic.iter().map(|traffic| traffic.bytes);
        Counters {
            bytes_sent_max: sent.max().unwrap_or_default(),
            ..self.counters
        }
    }

    /// The trace, for adding to.
    pub(crate) fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    pub(crate) fn trace_hash(&self) -> u64 {
        self.trace.value()
    }
}

//! Probes and their answers.

use std::time::Duration;

use swimlet_protocol::frame::{Ack, Finding, Probe, ProbeOutcome, ProbeReport};
use swimlet_protocol::{Frame, MemberKey, MemberState, Moment};

use super::Mesh;
use crate::api::{Event, Output};
use crate::constants::{
    CLAIM_BATCH, ERRANDS_MAX, HOME_MISSES_MAX, KEEP_INTERVAL, MISSING_INTERVAL, PIGGYBACK_BYTES,
    PROBE_INTERVAL, PROBE_LATE, REACHED_GRACE, SLOT_MIN, TURN_GRACE,
};
use crate::timers::Timer;
use crate::turns::{self, Window};
use crate::watch::{Open, Reply, Watch};

impl Mesh {
    /// The next probe of a subject is due.
    pub(super) fn probe_due(&mut self, now: Moment, subject: MemberKey) {
        let idle = self
            .watches
            .get(&subject)
            .is_some_and(|watch| watch.open.is_none());
        if idle {
            self.probe(now, subject, false);
        }
    }

    /// Sends a probe, or dials to send one.
    pub(super) fn probe(&mut self, now: Moment, subject: MemberKey, indirect: bool) {
        let Some(watch) = self.watches.get(&subject) else {
            return;
        };
        let (contact, wanted) = (watch.contact, !watch.replies.is_empty());
        let gone = self.table.state(subject).is_none_or(MemberState::is_gone);
        if gone && !wanted {
            return;
        }
        let open = |dialing| Open {
            sent: now,
            dialing,
            indirect,
            late: false,
        };
        if self.links.is_up(subject) {
            self.open_probe(subject, open(false));
            self.send_probe(now, subject);
            return;
        }
        if !self.links.is_dialing(subject) {
            // A subject that never answered is dialled at the pace of repairs.
            if !contact && !wanted {
                return;
            }
            let retry = self.links.may_dial_at(now, subject);
            if retry > now && !wanted {
                self.timers.set(Timer::Probe(subject), retry);
                return;
            }
            if !self.dial(now, subject) {
                self.reply_all(subject, ProbeOutcome::NoStatement);
                self.timers
                    .set(Timer::Probe(subject), now + MISSING_INTERVAL);
                return;
            }
        }
        self.open_probe(subject, open(true));
        self.await_answer(now, subject);
    }

    /// Puts a probe on the subject's link.
    pub(super) fn send_probe(&mut self, now: Moment, subject: MemberKey) {
        let Some((target, _, held)) = self.table.standing(subject) else {
            return;
        };
        self.probe_seq = self.probe_seq.wrapping_add(1);
        let seq = self.probe_seq;
        let probe = Probe {
            seq,
            target,
            held,
            digest: self.digest(),
            news: self.news_for(subject, PIGGYBACK_BYTES),
        };
        if let Some(watch) = self.watches.get_mut(&subject) {
            watch.probe_sent(seq);
            if let Some(open) = &mut watch.open {
                open.dialing = false;
            }
        }
        self.stats.probes += 1;
        self.await_answer(now, subject);
        self.send(subject, Frame::Probe(probe));
    }

    /// Sets when the subject's open probe is looked after.
    pub(super) fn await_answer(&mut self, now: Moment, subject: MemberKey) {
        if let Some(watch) = self.watches.get(&subject) {
            let timeout = self.health.stretch(watch.patience());
            self.timers.set(Timer::Timeout(subject), now + timeout);
        }
    }

    /// An open probe was not answered in time.
    pub(super) fn probe_timed_out(&mut self, now: Moment, subject: MemberKey) {
        let deaf = self.is_deaf(now);
        let Some(watch) = self.watches.get_mut(&subject) else {
            return;
        };
        let Some(open) = watch.open else {
            return;
        };
        if watch.may_be_late() {
            watch.open = Some(Open { late: true, ..open });
            // One packet may be lost, so it has another one. It is no miss yet, and nobody is to take it for one.
            self.send_probe(now, subject);
            if !open.indirect {
                self.ask_others(now, subject);
            }
            return;
        }
        let replies = watch.missed(now);
        let next = (open.sent + MISSING_INTERVAL).max(now + Duration::from_millis(1));
        if !watch.contact {
            // Only a path that worked can fail. But claims need a home that hears them.
            watch.forgive();
            watch.never_answered = watch.never_answered.saturating_add(1);
            let useless = watch.never_answered >= HOME_MISSES_MAX;
            self.timers.set(Timer::Probe(subject), next);
            self.reply_unproven(subject, replies);
            if useless {
                self.home_failed(now, subject);
            }
            self.drop_if_idle(subject);
            return;
        }
        self.stats.misses += 1;
        let (observed, in_row, cleared) = (watch.observed, watch.in_row, watch.is_cleared(now));
        // Otherwise each lost indirect probe would cause ten more, and loss would feed on itself.
        let asks = !open.indirect || in_row > 1 || watch.is_corroborated(now);
        let silent = watch.silent(now);
        let outcome = if deaf {
            ProbeOutcome::NoStatement
        } else {
            ProbeOutcome::NotReached
        };
        for reply in replies {
            self.reply(subject, reply, outcome);
        }
        if self.drop_if_idle(subject) {
            return;
        }
        self.timers.set(Timer::Probe(subject), next);
        if in_row >= HOME_MISSES_MAX {
            self.home_failed(now, subject);
            self.try_hint(now, subject);
        }
        if observed {
            self.event(Event::Missed {
                subject,
                silent,
                in_row,
            });
            if asks {
                self.ask_others(now, subject);
            }
            if open.late && cleared {
                // Others could make the probe that we missed.
                self.worsen();
            }
            // Whoever reaches it says so within a round trip.
            self.timers.set(Timer::Accuse(subject), now + REACHED_GRACE);
        }
    }

    /// Somebody probes us.
    pub(super) fn on_probe(&mut self, now: Moment, from: MemberKey, probe: Probe) {
        let before = self.probed_by.insert(from, now);
        let repeated = before.is_some_and(|at| now.since(at) <= MISSING_INTERVAL + PROBE_LATE);
        if probe.target == self.me.generation {
            if matches!(probe.held, MemberState::Suspect | MemberState::Down) {
                self.refute(now, self.ledger.incarnation());
            }
        } else {
            // It knows another start of ours: introduce ourselves again.
            self.reintroduce(from);
        }
        let next = self.take_turn(now, from, repeated) - now;
        let ack = Ack {
            seq: probe.seq,
            generation: self.me.generation,
            incarnation: self.ledger.incarnation(),
            next_slot_ms: u16::try_from(next.as_millis()).unwrap_or(u16::MAX),
            digest: self.digest(),
            news: self.news_for(from, PIGGYBACK_BYTES),
        };
        self.send(from, Frame::Ack(ack));
        if self.table.state(from) == Some(MemberState::Suspect) {
            // Lifeguard's buddy the other way round: whoever probes us hears it as well.
            self.tell_held(from, MemberState::Suspect);
        }
        self.on_news(now, from, probe.news);
        self.compare_digest(now, from, probe.digest);
    }

    /// Somebody answers.
    pub(super) fn on_ack(&mut self, now: Moment, from: MemberKey, ack: Ack) {
        let expected = self
            .watches
            .get(&from)
            .is_some_and(|watch| watch.expects(ack.seq));
        if !expected {
            self.stats.dropped_unasked += 1;
            return;
        }
        if !self.own_generation(now, from, ack.generation, ack.incarnation) {
            return;
        }
        if let Some(watch) = self.watches.get_mut(&from) {
            watch.note_pace(now, ack.seq);
        }
        self.answered(now, from, ack.next_slot_ms);
        self.on_news(now, from, ack.news);
        self.compare_digest(now, from, ack.digest);
    }

    /// A subject answered a probe of ours: it lives, whatever anybody says.
    fn answered(&mut self, now: Moment, subject: MemberKey, next_slot_ms: u16) {
        self.stats.acks += 1;
        self.timers.cancel(Timer::Timeout(subject));
        self.timers.cancel(Timer::Asked(subject));
        self.timers.cancel(Timer::Accuse(subject));
        self.table.note_contact(subject, now);
        let Some(watch) = self.watches.get_mut(&subject) else {
            return;
        };
        let claimed = std::mem::take(&mut watch.claimed);
        let (observed, in_time) = (watch.observed, watch.open.is_some());
        let replies = watch.answered();
        if in_time {
            self.health.improve();
        }
        for reply in replies {
            self.reply(subject, reply, ProbeOutcome::Reached);
        }
        self.acquit(now, subject);
        if self.table.state(subject) == Some(MemberState::Down) {
            self.tell_held(subject, MemberState::Down);
        }
        if claimed {
            self.claim(now, subject, Finding::Answered, CLAIM_BATCH);
        }
        if self.drop_if_idle(subject) {
            return;
        }
        if !observed {
            self.timers.set(Timer::Probe(subject), now + KEEP_INTERVAL);
            return;
        }
        let period = self.period_of(subject);
        let pause = Duration::from_millis(next_slot_ms.into()).clamp(SLOT_MIN, period + period / 2);
        let due = now + pause;
        let watches_us = self.observers.contains(&subject);
        let Some(watch) = self.watches.get_mut(&subject) else {
            return;
        };
        // An extra probe does not pass the turn on.
        let keeps_turn = watch.ours && watch.turn_ahead(now).is_some();
        (watch.ours, watch.due) = (keeps_turn || !watches_us, Some(due));
        let grace = if watch.ours {
            Duration::ZERO
        } else {
            TURN_GRACE
        };
        self.timers.set(Timer::Probe(subject), due + grace);
    }

    /// Somebody probes us. If we watch it too, the next turn is ours. Tells when that is.
    ///
    /// An extra probe leaves the turn where it is. All observers send one at the same time when they
    /// check a report, and turns that moved together would leave the member unprobed for seconds.
    fn take_turn(&mut self, now: Moment, from: MemberKey, repeated: bool) -> Moment {
        if let Some(watch) = self.watches.get(&from)
            && let Some(due) = watch.turn_ahead(now)
        {
            if repeated && watch.ours && watch.open.is_none() && !watch.is_missing() {
                // It may not have heard our answer, and may hear nobody.
                self.timers.set_by(Timer::Probe(from), now + SLOT_MIN);
            }
            return due;
        }
        let others = self.watches.iter();
        let others = others.filter(|&(&key, watch)| watch.observed && key != from);
        let period = self.period_of(self.key);
        // After an outage many turns are overdue at once, as at a start.
        let is_first = |watch: &Watch| {
            watch.observed && watch.due.is_none_or(|due| now.since(due) > period / 4)
        };
        let window = if self.watches.get(&from).is_some_and(is_first) {
            Window::First
        } else {
            Window::Next
        };
        let at = turns::next(
            now,
            period,
            window,
            others.filter_map(|(_, watch)| watch.due),
        );
        let Some(watch) = self.watches.get_mut(&from) else {
            return at;
        };
        if !watch.observed || watch.is_missing() {
            // It is probed at another pace.
            return at;
        }
        if !watch.contact || watch.open.is_some() {
            // Both probe at once, as at a start: the other's answer sets the timer.
            (watch.crossed, watch.due) = (true, Some(at));
        } else if watch.ours {
            // Out of turn: it may be that it did not hear our answer, and hears nobody.
            self.timers.set_by(Timer::Probe(from), now + SLOT_MIN);
        } else {
            (watch.ours, watch.crossed, watch.due) = (true, false, Some(at));
            self.timers.set(Timer::Probe(from), at);
        }
        at
    }

    /// The edge asks for an active verification.
    pub(super) fn probe_now(&mut self, now: Moment, subject: MemberKey, token: u64) {
        let reply = Reply::Edge { token };
        if self.table.member(subject).is_none() || !self.errand(now, subject, reply) {
            self.reply(subject, reply, ProbeOutcome::NoStatement);
        }
    }

    /// We were not run: open probes get a fresh chance, and who waited for them hears nothing.
    pub(super) fn reprobe_all(&mut self, now: Moment) {
        let subjects: Vec<_> = self.watches.keys().copied().collect();
        for subject in subjects {
            let Some(watch) = self.watches.get_mut(&subject) else {
                continue;
            };
            let disturbed = watch.open.is_some() || watch.is_missing();
            watch.forgive();
            self.timers.cancel(Timer::Timeout(subject));
            self.timers.cancel(Timer::Asked(subject));
            self.timers.cancel(Timer::Accuse(subject));
            self.reply_all(subject, ProbeOutcome::NoStatement);
            if disturbed && !self.drop_if_idle(subject) {
                self.probe(now, subject, false);
            }
        }
    }

    /// Removes a watch nobody needs.
    pub(super) fn drop_if_idle(&mut self, subject: MemberKey) -> bool {
        let idle = self.watches.get(&subject).is_some_and(Watch::is_idle);
        if idle {
            self.watches.remove(&subject);
            self.timers.cancel(Timer::Probe(subject));
            self.timers.cancel(Timer::Timeout(subject));
            self.timers.cancel(Timer::Asked(subject));
            self.timers.cancel(Timer::Accuse(subject));
        }
        idle
    }

    /// Answers everybody who waits for a subject.
    pub(super) fn reply_all(&mut self, subject: MemberKey, outcome: ProbeOutcome) {
        let replies = self
            .watches
            .get_mut(&subject)
            .map(|watch| std::mem::take(&mut watch.replies));
        for reply in replies.into_iter().flatten() {
            self.reply(subject, reply, outcome);
        }
    }

    /// The watch of a subject, made if there is none.
    pub(super) fn watch(&mut self, now: Moment, subject: MemberKey) -> &mut Watch {
        let proven = !self.watches.contains_key(&subject) && self.is_path_proven(subject);
        self.watches
            .get_or_insert_with(subject, || Watch::new(now, proven))
    }

    /// Whether the subject's own link, or an answer over it, showed that the path between us works.
    pub(super) fn is_path_proven(&self, subject: MemberKey) -> bool {
        let Some(member) = self.table.member(subject) else {
            return false;
        };
        let link = self.links.link(subject).map(|link| link.number);
        member.last_contact.is_some() || link.is_some_and(|number| number == member.confirmed_by)
    }

    /// Probes a subject for somebody; `false` if too many are under probe already.
    pub(super) fn errand(&mut self, now: Moment, subject: MemberKey, reply: Reply) -> bool {
        let room = self.watches.contains_key(&subject) || self.watches.len() < ERRANDS_MAX;
        if !room || !self.watch(now, subject).wait(reply) {
            self.stats.dropped_busy += 1;
            return false;
        }
        let idle = self
            .watches
            .get(&subject)
            .is_some_and(|watch| watch.open.is_none());
        if idle {
            self.probe(now, subject, true);
        }
        true
    }

    pub(super) fn reply(&mut self, subject: MemberKey, reply: Reply, outcome: ProbeOutcome) {
        match reply {
            Reply::Peer { to, seq } => self.send(
                to,
                Frame::ProbeReport(ProbeReport {
                    seq,
                    subject,
                    outcome,
                }),
            ),
            Reply::Edge { token } => self.output(Output::Probed {
                token,
                subject,
                outcome,
            }),
        }
    }

    /// Our path to the subject never worked: its silence is said to our own edge, which
    /// knows its baseline, and to no peer.
    fn reply_unproven(&mut self, subject: MemberKey, replies: Vec<Reply>) {
        for reply in replies {
            let outcome = match reply {
                Reply::Edge { .. } => ProbeOutcome::NotReached,
                Reply::Peer { .. } => ProbeOutcome::NoStatement,
            };
            self.reply(subject, reply, outcome);
        }
    }

    fn open_probe(&mut self, subject: MemberKey, open: Open) {
        self.timers.cancel(Timer::Probe(subject));
        if let Some(watch) = self.watches.get_mut(&subject) {
            (watch.open, watch.crossed) = (Some(open), false);
        }
    }

    /// How often each observer of that subject probes it.
    fn period_of(&self, subject: MemberKey) -> Duration {
        let observers = self.table.observer_count();
        let observers = observers.unwrap_or_else(|| self.observers_of(subject).len());
        let observers = u32::try_from(observers).unwrap_or(u32::MAX);
        PROBE_INTERVAL * observers.max(1)
    }
}

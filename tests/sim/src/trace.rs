//! The trace hash, which fingerprints the events of a run.

use swimlet_protocol::{Finding, Frame, Moment};

/// FNV-1a over 64-bit words instead of bytes. An xor-shift mixes the high bits into the low ones,
/// which multiplication alone does not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trace(u64);

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

impl Trace {
    pub(crate) fn new(seed: u64) -> Self {
        let mut trace = Self(OFFSET);
        trace.word(seed);
        trace
    }

    pub(crate) fn word(&mut self, word: u64) {
        let mixed = (self.0 ^ word).wrapping_mul(PRIME);
        self.0 = mixed ^ (mixed >> 29);
    }

    pub(crate) fn event(&mut self, at: Moment, kind: u8, a: u32, b: u32) {
        self.word(at.as_micros() ^ (u64::from(kind) << 56));
        self.word((u64::from(a) << 32) | u64::from(b));
    }

    pub(crate) fn text(&mut self, text: &str) {
        for chunk in text.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.word(u64::from_le_bytes(word));
        }
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }
}

/// Condenses a frame's type and main fields into one word for the trace hash.
pub(crate) fn frame_fingerprint(frame: &Frame) -> u64 {
    let of = |kind: u64, a: u64, b: u64| (kind << 60) ^ (a << 32) ^ b;
    match frame {
        Frame::Probe(probe) => probe.digest ^ of(0, probe.news.len() as u64, u64::from(probe.seq)),
        Frame::Ack(ack) => ack.digest ^ of(1, u64::from(ack.next_slot_ms), u64::from(ack.seq)),
        Frame::ProbeRequest(request) => request.subject.0 ^ of(2, 0, u64::from(request.seq)),
        Frame::ProbeReport(report) => {
            report.subject.0 ^ of(3, report.outcome as u64, u64::from(report.seq))
        }
        Frame::Gossip(news) => of(4, 0, news.len() as u64),
        Frame::Claims(claims) => {
            let word = claims.iter().map(|claim| {
                let missed = matches!(claim.finding, Finding::Missed { .. });
                claim.accuser.0 ^ claim.subject.0.rotate_left(7) ^ u64::from(missed)
            });
            word.fold(of(5, 0, claims.len() as u64), |all, one| all ^ one)
        }
        Frame::Reports(reports) => of(6, 0, reports.len() as u64),
        Frame::Verify(verify) => of(7, verify.subjects.len() as u64, u64::from(verify.round)),
        Frame::Verified(verified) => {
            of(8, verified.answers.len() as u64, u64::from(verified.round))
        }
        Frame::Leave(leave) => leave.generation.0 ^ of(9, 0, u64::from(leave.incarnation.0)),
        Frame::View(view) => of(10, u64::from(view.alive), u64::from(view.of)),
        Frame::Proofs(proofs) => of(13, 0, proofs.len() as u64),
        Frame::ProofRequest => of(11, 0, 0),
        Frame::Proof(proof) => of(12, 0, u64::from(proof.failing_ms.is_some())),
    }
}

/// A frame's type, as an index below [`FRAME_KINDS`].
pub(crate) const fn frame_kind(frame: &Frame) -> usize {
    match frame {
        Frame::Probe(_) => 0,
        Frame::Ack(_) => 1,
        Frame::ProbeRequest(_) => 2,
        Frame::ProbeReport(_) => 3,
        Frame::Gossip(_) => 4,
        Frame::Claims(_) => 5,
        Frame::Reports(_) => 6,
        Frame::Verify(_) => 7,
        Frame::Verified(_) => 8,
        Frame::Leave(_) => 9,
        Frame::View(_) => 10,
        Frame::ProofRequest => 11,
        Frame::Proof(_) => 12,
        Frame::Proofs(_) => 13,
    }
}

pub(crate) const FRAME_KINDS: usize = 14;

//! The rules of fencing, without I/O.
//!
//! [`decide()`] takes the stored state of one node's [`Fence`] and the current
//! [`Facts`], and returns one [`Action`]. The caller performs it, reads everything again and repeats.
//! No decision depends on the outcome of an earlier call, so a fencer can be killed at any point.
//!
//! ```text
//! Pending ◄─► Admitted ─► PoweringOff ─► Releasing ─► Released ─► Returning
//!    │           │  └──────────┼────────────▲ │          │            │
//!    └───────────┴─► Aborted ◄─┴──────────────┘          └► Completed ◄┘
//! ```
//!
//! Silence, or an unhealthy condition, only starts a fence. Only a fresh reading of `Off`, or an
//! operator's confirmation, releases anything. [`Memory::assess`] decides which readings count.
//! The [`Circumstances`] distinguish a node that left on purpose from one that failed.
//!
//! # Reading order
//!
//! 1. `fence`, `facts` and `reason`: the stored state, the inputs, and the reasons to wait.
//! 2. `decide`: the rules for each phase, with `budget` for the limits that fences share.
//! 3. `proof` and `memory`: which readings are proof, and for how long.
//! 4. `circumstances`: reboots, drains and scale-downs.
//! 5. `health` and `decide::repair`, `decide::deletion` and `decide::early`: the optional features.
//!
//! # The checks before a power cut
//!
//! Only `Step::power_off` in `decide` returns [`Action::PowerOff`]. These checks come first, and all
//! but the limits are repeated before each command:
//!
//! | function | requires |
//! | --- | --- |
//! | `Step::on_sign_of_life` | no heartbeat, and no answer to a peer, during this episode |
//! | `Step::check_blockers` | a policy in `Enforce` mode; no hold, pause, maintenance, circuit breaker or foreign taint |
//! | `Step::admit`, `budget` | the limits: `repeatLimit`, `maxFenced`, the cool-down, and one control-plane node at a time |
//! | `Step::proof` | a reading of `On` that is at most [`PROOF_MAX_AGE`] old |
//! | `Step::choose_device_to_cut` | no drain condition, the leader's verdict `Unreachable`, and a control-plane majority without the node |
//! | `Step::check_delay` | that the machine has been on for the whole power-off delay |
//!
//! A repair cuts the power of a host that answers. For it, `Step::reason_to_abort` and
//! `Step::check_repair_power_off` replace the signs of life, the verdict `Unreachable` and
//! `Step::check_delay`.

mod budget;
mod circumstances;
mod decide;
mod facts;
mod fence;
mod health;
mod memory;
mod names;
mod proof;
mod reason;
mod symptom_timers;

pub use circumstances::{Circumstances, Record};
pub use decide::early::{Early, Preview, awaits_mark};
pub use decide::repair::RECOVERY_S;
pub use decide::{Action, COMMAND_INTERVAL, CONFIRMATION_MAX_AGE_S, PROOF_MAX_AGE, decide};
pub use facts::{
    Deletion, Device, Facts, Leader, Node, Other, Policy, Power, PowerOn, Readings, Ready,
    Reservation, Taint, Verdict,
};
pub use fence::{Fence, OPERATOR, Phase, Repair};
pub use health::{Health, Host, Peer, Symptom};
pub use memory::Memory;
pub use names::{LEASE as FENCER_LEASE, TAINT_EFFECT, TAINT_KEY, TAINT_VALUE, is_fencer_taint};
pub use proof::{Doubt, Evidence, OFF_MUST_LAST, READ_TIMEOUT};
pub use reason::Reason;

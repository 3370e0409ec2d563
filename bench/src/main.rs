//! The bench harness: what runs here can be repeated on any machine with one command.
//!
//! ```text
//! cargo run --release -p swimlet-bench -- SUITE [--quick] [--json FILE]
//! cargo run --release -p swimlet-bench -- compare OLD.json NEW.json
//! ```
//!
//! | module | holds |
//! | --- | --- |
//! | [`cli`] | commands and flags |
//! | [`compare`] | what changed between two reports beyond noise |
//! | [`figures`] | what a suite measured, and what it has to reach |
//! | [`governor`] | how fast the clocks of thousands of members go |
//! | [`hosts`] | clusters of other members and of ours, each in a process of its own |
//! | [`limits`] | what ends a run before its end |
//! | [`machine`] | how busy the machine was, and with whose work |
//! | [`plot`] | pictures of reports |
//! | [`progress`] | how far it is |
//! | [`quic`] | endpoints that only probe: what any mesh over QUIC costs at least |
//! | [`suites`] | what is measured |
//! | [`swarm`] | thousands of production members in one process |
//! | [`table`] | figures for people |

mod cli;
mod compare;
mod figures;
mod governor;
mod hosts;
mod limits;
mod machine;
mod plot;
mod progress;
mod quic;
mod suites;
mod swarm;
mod table;

use std::path::Path;
use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Thousands of members wait for memory, and this allocator's large pages make the way to it
/// shorter.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // The suite `agent` runs the product in a process of its own, from this very build.
    let name = std::env::args_os().next();
    if name.is_some_and(|name| Path::new(&name).ends_with(suites::agent::PRODUCT)) {
        return swimlet::main();
    }
    cli::main()
}

//! Dedicated threads for the aggregators and for each group of agents.
//!
//! In production each member is a process that the kernel wakes for its packets. As one task among
//! thousands it would run too rarely, and its socket would overflow.

use std::io;
use std::sync::mpsc;

use swimlet_transport::single_threaded_runtime;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A separate runtime that shuts down when this value is dropped. Dropping it is safe in async code too.
pub(super) struct Apart {
    handle: Handle,
    _end: DropGuard,
}

impl Apart {
    /// Starts a runtime with `workers` threads, all named `threads`.
    pub(super) fn new(threads: &str, workers: usize) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.enable_all().worker_threads(workers);
        builder.thread_name(threads);
        Self::of(threads, move || builder.build())
    }

    /// Starts one thread with the given name, running the runtime that an agent uses in production.
    pub(super) fn as_agent(thread: &str) -> io::Result<Self> {
        Self::of(thread, single_threaded_runtime)
    }

    /// Builds the runtime on a dedicated thread, which owns it.
    #[expect(clippy::disallowed_methods, reason = "a part of a benchmark")]
    fn of(
        thread: &str,
        build: impl FnOnce() -> io::Result<Runtime> + Send + 'static,
    ) -> io::Result<Self> {
        let end = CancellationToken::new();
        let ends = end.clone();
        let (sender, started) = mpsc::channel();
        let thread = std::thread::Builder::new().name(thread.to_owned());
        thread.spawn(move || {
            let runtime = build();
            let handle = runtime.as_ref().map(|runtime| runtime.handle().clone());
            // The send fails only if the caller no longer waits for the handle.
            let _ = sender.send(handle.map_err(|error| io::Error::from(error.kind())));
            if let Ok(runtime) = runtime {
                runtime.block_on(ends.cancelled());
                runtime.shutdown_background();
            }
        })?;
        let handle = started.recv().map_err(io::Error::other)??;
        Ok(Self {
            handle,
            _end: end.drop_guard(),
        })
    }

    /// Runs a future on this runtime. Tasks that it spawns run there too.
    #[expect(clippy::disallowed_methods, reason = "a part of a benchmark")]
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn(future)
    }
}

//! The transport's tasks. A panic stops the transport, and its owner then exits or starts a new one.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The only way to spawn a task of the transport.
pub(crate) struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    #[expect(clippy::disallowed_methods, reason = "this type supervises its tasks")]
    pub(crate) fn new(stop: CancellationToken) -> Self {
        let tracker = TaskTracker::new();
        Self { tracker, stop }
    }

    /// Spawns a task whose panic stops the transport.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = stop_on_panic(name, self.stop.clone(), task);
        self.tracker.spawn(task);
    }

    /// Spawns a task that serves one request of a peer, within a time limit. A panic fails only that
    /// request, so that a peer's bad input cannot stop this member.
    pub(crate) fn spawn_request(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tracker.spawn(task);
    }

    /// Waits until all tasks have ended.
    pub(crate) async fn wait(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}

/// Runs `task`, and cancels `stop` if it panics.
pub(crate) fn stop_on_panic(
    name: &'static str,
    stop: CancellationToken,
    task: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    // Without the box, the block below would have room for two copies of every link's task.
    let task = Box::pin(task);
    async move {
        let _guard = PanicGuard { name, stop };
        task.await;
    }
}

struct PanicGuard {
    name: &'static str,
    stop: CancellationToken,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.name, "a task panicked; stopping the transport");
            self.stop.cancel();
        }
    }
}

//! The background tasks of a node, which its shutdown waits for.
//!
//! Every task is boxed, because tokio's task machinery is compiled again for each type of future.

use futures::future::BoxFuture;
use tokio_util::task::TaskTracker;

/// The tasks of one node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Tasks(TaskTracker);

impl Tasks {
    /// Starts a task in the background.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.0.spawn(task);
    }

    /// Waits until no task is running.
    pub(crate) async fn wait(&self) {
        self.0.close();
        self.0.wait().await;
    }
}

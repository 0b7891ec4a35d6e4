//! Background tasks that never outlive their owner, nor the client.

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// All tasks of one client.
pub struct Tasks {
    runtime: Handle,
    stopped: watch::Sender<bool>,
}

impl Tasks {
    pub fn new() -> Tasks {
        Tasks { runtime: Handle::current(), stopped: watch::Sender::new(false) }
    }

    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> Task {
        let mut stopped = self.stopped.subscribe();
        Task(self.runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => {}
                () = work => {}
            }
        }))
    }

    pub fn are_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Ends all tasks, and waits until they have dropped what they held.
    pub async fn stop(&self) {
        self.stopped.send_replace(true);
        self.stopped.closed().await;
    }
}

/// A task that ends when this is dropped.
pub struct Task(JoinHandle<()>);

impl Task {
    pub fn abort(&self) {
        self.0.abort();
    }

    pub async fn stop(self) {
        self.abort();
        self.finished().await;
    }

    pub async fn finished(mut self) {
        _ = (&mut self.0).await;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort();
    }
}

//! Spawns a task at a later time. Until then it is only a timer, so cancelling it in time wakes no thread.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Instant;

use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;
use tokio::task::coop::unconstrained;
use tokio::time::Sleep;

/// Dropping this cancels the task, unless it has started.
#[derive(Debug)]
pub struct DelayedTask {
    _timer: Pin<Box<Sleep>>,
}

impl DelayedTask {
    pub fn new(runtime: &'static Runtime, start_at: Instant, task: impl Future<Output = ()> + Send + 'static) -> Self {
        let waker = Waker::from(Arc::new(Spawner { runtime, task: Mutex::new(Some(Box::pin(task))) }));
        let _entered = runtime.enter();
        let mut timer = Box::pin(tokio::time::sleep_until(start_at.into()));
        // Without `unconstrained`, a caller that has used up Tokio's cooperative budget would set no timer, and may then block its thread.
        if pin!(unconstrained(&mut timer)).poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Self { _timer: timer }
    }
}

/// The timer's waker.
struct Spawner {
    runtime: &'static Runtime,
    task: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Wake for Spawner {
    fn wake(self: Arc<Self>) {
        let task = self.task.lock().expect("the lock is not poisoned").take();
        if let Some(task) = task {
            self.runtime.spawn(task);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::time::Duration;

    use tokio::task::coop::{consume_budget, has_budget_remaining};

    use super::*;
    use crate::client::renewal::RUNTIME;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn the_task_runs_when_it_is_due_or_overdue() {
        for delay in [Duration::ZERO, Duration::from_millis(20)] {
            let ((sender, started), start_at) = (channel(), Instant::now() + delay);
            let _task = DelayedTask::new(&RUNTIME, start_at, async move { sender.send(Instant::now()).expect("the test waits") });
            assert!(started.recv_timeout(PATIENCE).expect("the task runs") >= start_at);
        }
    }

    #[tokio::test]
    async fn the_task_runs_although_a_busy_caller_blocks_its_thread() {
        while has_budget_remaining() {
            consume_budget().await;
        }
        let (sender, started) = channel();
        let _task =
            DelayedTask::new(&RUNTIME, Instant::now() + Duration::from_millis(20), async move { sender.send(()).expect("the test waits") });
        assert_eq!(started.recv_timeout(PATIENCE), Ok(()));
    }

    #[test]
    fn a_cancelled_task_is_dropped_without_running() {
        let (sender, started) = channel();
        drop(DelayedTask::new(&RUNTIME, Instant::now() + PATIENCE * 2, async move { sender.send(()).expect("the test waits") }));
        assert_eq!(started.recv_timeout(PATIENCE), Err(RecvTimeoutError::Disconnected));
    }
}

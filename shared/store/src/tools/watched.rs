//! The one place that starts background tasks. None of them dies in silence.
//!
//! A task that lives as long as the process ends it when it panics: a feed, batcher or janitor that is gone would be missed much later, and by somebody
//! else. Whoever manages the service starts it again. A task that serves one call is counted and logged; what it held is given back by its guards.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{LazyLock, Mutex, PoisonError};

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinHandle;

static PANICS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());
static BROKEN: LazyLock<watch::Sender<Option<&'static str>>> = LazyLock::new(|| watch::Sender::new(None));

/// Has a name counted from now on, at 0.
pub fn know(name: &'static str) {
    PANICS.lock().unwrap_or_else(PoisonError::into_inner).entry(name).or_default();
}

/// Starts a task that lives as long as the process.
#[expect(clippy::disallowed_methods, reason = "this is the place")]
pub fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(watched(name, task))
}

/// The same, for whoever starts it elsewhere.
pub async fn watched(name: &'static str, task: impl Future<Output = ()>) {
    know(name);
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        count(name);
        tracing::error!(task = name, "background task panicked; shutting down");
        BROKEN.send_replace(Some(name));
    }
}

/// Starts a task that serves one call, connection or look-up: counted if it panics. `None`: it did.
#[expect(clippy::disallowed_methods, reason = "this is the place")]
pub fn spawn_call<T: Send + 'static>(name: &'static str, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<Option<T>> {
    tokio::spawn(counted(name, task))
}

/// Starts one of which nobody asks how it ended.
#[expect(clippy::disallowed_methods, reason = "this is the place")]
pub fn spawn_connection(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(async {
        counted("connection", task).await;
    })
}

async fn counted<T>(name: &'static str, task: impl Future<Output = T>) -> Option<T> {
    let ended = AssertUnwindSafe(task).catch_unwind().await;
    if ended.is_err() {
        count(name);
        tracing::error!(task = name, "request task panicked; its resources were released");
    }
    ended.ok()
}

fn count(name: &'static str) {
    *PANICS.lock().unwrap_or_else(PoisonError::into_inner).entry(name).or_default() += 1;
}

/// How many tasks of each name panicked.
pub fn panics() -> Vec<(&'static str, u64)> {
    PANICS.lock().unwrap_or_else(PoisonError::into_inner).iter().map(|(name, n)| (*name, *n)).collect()
}

/// Waits until a task that the process cannot do without has panicked; its name.
pub async fn broken() -> &'static str {
    let mut watching = BROKEN.subscribe();
    loop {
        if let Some(name) = *watching.borrow_and_update() {
            return name;
        }
        // (The sender is never dropped.)
        if watching.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Whether one has.
pub fn is_broken() -> bool {
    BROKEN.borrow().is_some()
}

/// A place where a task panics if it is told to: `DEDUP_PANIC=name@file`, as long as the file is there. Only in builds that check assertions.
#[cfg(debug_assertions)]
#[expect(clippy::disallowed_methods, reason = "for tests alone")]
pub fn point(name: &str) {
    static WANTED: LazyLock<Option<(String, std::path::PathBuf)>> = LazyLock::new(|| {
        let text = std::env::var("DEDUP_PANIC").ok()?;
        let (name, file) = text.split_once('@')?;
        Some((name.into(), file.into()))
    });
    if let Some((wanted, file)) = &*WANTED
        && wanted == name
        && file.exists()
    {
        panic!("panic injected by DEDUP_PANIC");
    }
}

/// A place where a task panics if it is told to: not in this build.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn point(_: &str) {}

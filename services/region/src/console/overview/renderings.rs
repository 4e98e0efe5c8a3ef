//! A short-lived cache of the overview page's HTML, so that many viewers cost as much as one.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use actix_web::web::Bytes;
use tokio::sync::OnceCell;

/// How long a rendering is reused. It is shorter than the page's refresh interval.
const TTL: Duration = Duration::from_millis(900);
/// The number of cached renderings.
const ENTRIES_MAX: usize = 16;

/// Everything that the HTML depends on, apart from time.
#[derive(PartialEq, Eq)]
pub struct CacheKey {
    /// The topics shown. `None` means all.
    pub topics: Option<Vec<String>>,
    /// The page's address, with its filters.
    pub address: String,
    /// Whether each home and Redis are up, so that an outage is shown at once.
    pub up: Vec<bool>,
}

struct Rendering {
    key: CacheKey,
    created_at: Instant,
    html: Arc<OnceCell<Bytes>>,
}

/// The latest renderings.
#[derive(Default)]
pub struct Renderings(Mutex<Vec<Rendering>>);

impl Renderings {
    /// Returns the overview for this key. Only the first of concurrent viewers calls `render`.
    pub async fn get(&self, key: CacheKey, render: impl AsyncFnOnce() -> Bytes) -> Bytes {
        self.slot(key).get_or_init(|| render()).await.clone()
    }

    fn slot(&self, key: CacheKey) -> Arc<OnceCell<Bytes>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|rendering| rendering.created_at.elapsed() < TTL);
        if let Some(fresh) = all.iter().find(|rendering| rendering.key == key) {
            return Arc::clone(&fresh.html);
        }
        let html = Arc::default();
        if all.len() < ENTRIES_MAX {
            all.push(Rendering { key, created_at: Instant::now(), html: Arc::clone(&html) });
        }
        html
    }
}

//! Routes the keys of one prefix to its homes. These change once if `dedup reshard` moves the prefix away from its old home (the source).
//! That moment is the switch.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use super::HomeId;
use crate::shard_index;

/// Where the keys of a prefix belong.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub prefix: String,
    /// Its home or shards, once any move is over. Never empty.
    pub homes: Vec<HomeId>,
    pub moving: Option<Arc<Move>>,
}

/// A prefix that is in one home until that home hands it over.
#[derive(Debug)]
pub(crate) struct Move {
    pub source: HomeId,
    is_switched: AtomicBool,
    /// Every `Key` that was routed to the source holds a clone, so the reference count shows whether any is still in use.
    routed_keys: Arc<()>,
}

/// A `Key`'s clone of `Move::routed_keys`, if it was routed before the switch. Comparing and hashing keys ignores it.
#[derive(Debug, Clone)]
pub(crate) struct RouteGuard(#[expect(dead_code, reason = "only its reference count is read")] Option<Arc<()>>);

impl Route {
    pub fn new(prefix: &str, homes: Vec<HomeId>) -> Self {
        Self { prefix: prefix.to_owned(), homes, moving: None }
    }

    /// Makes the only home of this prefix the source of a move.
    pub fn move_to(&mut self, homes: Vec<HomeId>) {
        if homes != self.homes {
            self.moving = Some(Arc::new(Move { source: self.homes[0], is_switched: AtomicBool::new(false), routed_keys: Arc::new(()) }));
            self.homes = homes;
        }
    }

    pub fn pending_move(&self) -> Option<&Move> {
        self.moving.as_deref().filter(|moving| !moving.is_switched.load(Ordering::SeqCst))
    }

    pub fn current_homes(&self) -> &[HomeId] {
        self.pending_move().map_or(&self.homes, |moving| std::slice::from_ref(&moving.source))
    }

    pub fn home_of(&self, key: &str) -> (HomeId, RouteGuard) {
        if let Some(moving) = self.pending_move() {
            let guard = RouteGuard(Some(Arc::clone(&moving.routed_keys)));
            // Either this thread sees the switch, or `has_stale_keys` sees the guard.
            fence(Ordering::SeqCst);
            if self.pending_move().is_some() {
                return (moving.source, guard);
            }
        }
        let index = if self.homes.len() == 1 { 0 } else { shard_index(key, self.homes.len()) };
        (self.homes[index], RouteGuard(None))
    }
}

impl Move {
    pub fn switch(&self) {
        self.is_switched.store(true, Ordering::SeqCst);
    }

    /// Whether keys that were routed before the switch are still in use after it.
    pub fn has_stale_keys(&self) -> bool {
        let is_switched = self.is_switched.load(Ordering::SeqCst);
        fence(Ordering::SeqCst);
        is_switched && Arc::strong_count(&self.routed_keys) > 1
    }
}

impl PartialEq for RouteGuard {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RouteGuard {}

impl Hash for RouteGuard {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

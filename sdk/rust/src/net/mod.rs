//! From bytes to a cluster: the grammar, one connection, and the choice among connections.

pub mod cluster;
pub mod command;
pub mod connection;
mod deflate;
pub mod response;
pub mod sasl;
mod socket;
pub mod tasks;

use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks state whose every change is complete before anything can panic.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a number that differs between calls and processes, but is no secret.
pub fn random() -> u64 {
    RandomState::new().hash_one(())
}

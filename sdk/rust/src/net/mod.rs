//! From bytes to a cluster: the grammar, one connection, and the choice among connections.

pub mod cluster;
pub mod command;
pub mod connection;
pub mod response;
pub mod sasl;
mod socket;
pub mod tasks;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks state whose every change is complete before anything can panic.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

//! A member of a share group.

use std::fmt;
use std::sync::{Arc, Weak};

use super::feed::{Pushed, Source};
use super::membership::Membership;
use crate::net::cluster::{Cluster, Target};
use crate::net::command::Command;
use crate::net::connection::Connection;
use crate::{Code, Error, Hash, Record, Result};

/// Small, because the locks of records that wait here are running, and other members may be idle.
const WINDOW: usize = 64;
/// So many hashes fit a line.
const HASHES_MAX: usize = 500;

/// What a member does with a record that it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    /// The record is done.
    Accept,
    /// The record is delivered again, to any member.
    Release,
    /// The record is given up.
    Reject,
    /// The record needs more time: its lock is renewed.
    Extend,
}

/// A record that is locked for one member, until it is [settled](ShareMember::settle) or the lock expires.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The record.
    pub record: Record,
    /// How often it has been delivered, from 1.
    pub deliveries: u32,
    connection: Weak<Connection>,
    tag: u64,
}

/// A member of a share group, whose members read the same partitions and settle each record.
pub struct ShareMember(Membership);

impl ShareMember {
    pub(crate) fn new(cluster: &Arc<Cluster>, group: &str, topics: Vec<String>) -> ShareMember {
        ShareMember(Membership::new(cluster, group, &topics, Source::Share(group.into()), WINDOW))
    }

    /// Waits for the next record. Cancelling and errors are as for [`Subscription::next`](crate::Subscription::next).
    pub async fn next(&mut self) -> Result<Delivery> {
        loop {
            let Pushed { record, deliveries, idle: (connection, tag), .. } = *self.0.next().await?;
            if connection.is_running(tag) {
                return Ok(Delivery { record, deliveries, connection: Arc::downgrade(&connection), tag });
            }
        }
    }

    /// Settles records, in one round trip. All are tried, and the first error is returned.
    ///
    /// [`Code::NotHeld`] says that a lock has expired or was lost with its connection, so the record is delivered
    /// again. The records of its partition in this call may then be unsettled, too.
    pub async fn settle<'a>(&self, how: Settlement, deliveries: impl IntoIterator<Item = &'a Delivery>) -> Result<()> {
        let mut idles: Vec<(&Delivery, Vec<Hash>)> = Vec::new();
        for one in deliveries {
            let is_same = |first: &Delivery| first.tag == one.tag && first.connection.ptr_eq(&one.connection);
            match idles.iter_mut().rfind(|(first, _)| is_same(first)) {
                Some((_, hashes)) if hashes.len() < HASHES_MAX => hashes.push(one.record.hash),
                _ => idles.push((one, vec![one.record.hash])),
            }
        }
        let requests: Vec<_> = (idles.iter())
            .map(|(Delivery { connection, tag, .. }, hashes)| {
                let connection = connection.upgrade().filter(|connection| connection.is_running(*tag))?;
                Some(connection.send(&hashes.iter().fold(how.command(*tag), Command::word)))
            })
            .collect();
        let attempts = self.0.pool.attempts(Target::Any, self.0.pool.cluster.deadline());
        let lost = || Error::refused(Code::NotHeld, "the member has lost the record, which is delivered again");
        let mut outcome = Ok(());
        for request in requests {
            let settled = match request {
                Some(mut request) => attempts.bounded(request.reply()).await.map(drop),
                None => Err(lost()),
            };
            let has_ended = |error: &Error| matches!(error.code(), Some(Code::Nonexistent | Code::Referral(_)));
            outcome = outcome.and(settled.map_err(|error| if has_ended(&error) { lost() } else { error }));
        }
        outcome
    }

    /// Leaves the group, and releases the records that are not settled. Dropping does the same, but does not wait.
    pub async fn close(self) {
        self.0.close().await;
    }
}

impl Settlement {
    fn command(self, tag: u64) -> Command {
        match self {
            Settlement::Accept => Command::new("ACK").word(tag),
            Settlement::Release => Command::new("NACK").word(tag),
            Settlement::Reject => Command::new("NACK").word(tag).word("REJECT"),
            Settlement::Extend => Command::new("EXTEND").word(tag),
        }
    }
}

impl fmt::Debug for ShareMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShareMember").field(&self.0.group).finish()
    }
}

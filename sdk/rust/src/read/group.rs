//! A member of a consumer group.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::feed::{Source, WINDOW};
use super::membership::Membership;
use crate::net::cluster::{Cluster, Target};
use crate::net::command::Command;
use crate::net::connection::Request;
use crate::net::lock;
use crate::{Code, Error, Partition, Position, Record, Result};

/// A member of a consumer group, beside any Kafka consumers. Each partition is read by one member at a time.
///
/// It reads from the group's stored positions, or from the oldest record. Only [`store`](Member::store) moves them,
/// so every record is processed at least once: those taken since are read again when their partition moves.
/// Heartbeats and new assignments are handled in the background, however long the caller takes for a record.
pub struct Member(Membership);

impl Member {
    pub(crate) fn new(cluster: &Arc<Cluster>, group: &str, topics: Vec<String>) -> Member {
        Member(Membership::new(cluster, group, &topics, Source::Stored(group.into()), WINDOW))
    }

    /// Waits for the next record. Cancelling and errors are as for [`Subscription::next`](crate::Subscription::next).
    pub async fn next(&mut self) -> Result<Record> {
        Ok(self.0.next().await?.record)
    }

    /// Returns the partitions that the member has now.
    pub fn partitions(&self) -> BTreeSet<Partition> {
        self.0.partitions()
    }

    /// Stores the positions after all records taken, in the partitions that the member still has.
    ///
    /// [`Code::Fenced`] says that it lost some during the call. The member goes on, and their records are read again.
    pub async fn store(&mut self) -> Result<()> {
        let Membership { pool, group, assignment, .. } = &self.0;
        let mut attempts = pool.attempts(Target::Coordinator(group.clone()), pool.cluster.deadline());
        let lost = || Error::refused(Code::Fenced, "the member lost a partition while it stored the position");
        let mut stores = self.send_stores();
        while let Some((claim, position, mut request)) = stores.pop() {
            match attempts.bounded(request.reply()).await {
                Ok(_) => _ = lock(assignment).claims.get_mut(&claim).map(|claim| claim.unstored = None),
                Err(error) if error.code() == Some(&Code::Unavailable) => {
                    attempts.pause(request.connection.address(), &error).await?;
                    let assignment = lock(assignment);
                    let partition = &assignment.claims.get(&claim).ok_or_else(lost)?.partition;
                    stores.push((claim, position, request.connection.send(&self.command(partition, position))));
                }
                Err(error) if error.is_transient() => return Err(lost()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends under the lock, so no `CONFIRM` that gives a partition away can overtake its `STORE`.
    fn send_stores(&self) -> Vec<(u64, Position, Request)> {
        let assignment = lock(&self.0.assignment);
        let stores = assignment.claims.iter().filter_map(|(&id, claim)| {
            let (position, coordinator) = (claim.unstored?, assignment.coordinator.as_ref()?);
            Some((id, position, coordinator.send(&self.command(&claim.partition, position))))
        });
        stores.collect()
    }

    fn command(&self, partition: &Partition, position: Position) -> Command {
        Command::new("STORE").partition(partition).string(&self.0.group).word(position)
    }

    /// Leaves the group, without storing. Dropping the member leaves it, too, but does not wait.
    pub async fn close(self) {
        self.0.close().await;
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Member").field(&self.0.group).finish()
    }
}

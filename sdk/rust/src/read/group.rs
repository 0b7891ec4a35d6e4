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
pub struct Member {
    membership: Membership,
    /// An [`Error::Deleted`] that waits for its position to be stored. It outlasts a cancelled call.
    loss: Option<Error>,
}

impl Member {
    pub(crate) fn new(cluster: &Arc<Cluster>, group: &str, topics: Vec<String>) -> Member {
        let membership = Membership::new(cluster, group, &topics, Source::Stored(group.into()), WINDOW);
        Member { membership, loss: None }
    }

    /// Waits for the next record. Cancelling and errors are as for [`Subscription::next`](crate::Subscription::next).
    ///
    /// Before it returns [`Error::Deleted`], it stores that partition's position, so a restart does not fail again.
    pub async fn next(&mut self) -> Result<Record> {
        let error = match self.loss.clone() {
            Some(loss) => loss,
            None => match self.membership.next().await {
                Ok(pushed) => return Ok(pushed.record),
                Err(error) => error,
            },
        };
        if let Error::Deleted { partition, .. } = &error {
            self.loss = Some(error.clone());
            // If this fails, the loss is only reported again.
            _ = self.store_in(Some(partition)).await;
            self.loss = None;
        }
        Err(error)
    }

    /// Returns the partitions that the member has now.
    pub fn partitions(&self) -> BTreeSet<Partition> {
        self.membership.partitions()
    }

    /// Stores the positions after all records taken, in the partitions that the member still has.
    ///
    /// [`Code::Fenced`] says that it lost some during the call. The member goes on, and their records are read again.
    pub async fn store(&mut self) -> Result<()> {
        self.store_in(None).await
    }

    async fn store_in(&mut self, only: Option<&Partition>) -> Result<()> {
        let Membership { pool, group, assignment, .. } = &self.membership;
        let mut attempts = pool.attempts(Target::Coordinator(group.clone()), pool.cluster.deadline());
        let lost = || Error::refused(Code::Fenced, "the member lost a partition while it stored the position");
        let mut stores = self.send_stores(only);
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
    fn send_stores(&self, only: Option<&Partition>) -> Vec<(u64, Position, Request)> {
        let assignment = lock(&self.membership.assignment);
        let claims = assignment.claims.iter().filter(|(_, claim)| only.is_none() || only == Some(&claim.partition));
        let stores = claims.filter_map(|(&id, claim)| {
            let (position, coordinator) = (claim.unstored?, assignment.coordinator.as_ref()?);
            Some((id, position, coordinator.send(&self.command(&claim.partition, position))))
        });
        stores.collect()
    }

    fn command(&self, partition: &Partition, position: Position) -> Command {
        Command::new("STORE").partition(partition).string(&self.membership.group).word(position)
    }

    /// Leaves the group, without storing. Dropping the member leaves it, too, but does not wait.
    pub async fn close(self) {
        self.membership.close().await;
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Member").field(&self.membership.group).finish()
    }
}

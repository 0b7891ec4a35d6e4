//! Follows one partition.

use std::fmt;
use std::sync::Arc;

use super::feed::{Feed, Follower, News, Source, WINDOW};
use crate::net::cluster::{Cluster, Pool};
use crate::net::tasks::Task;
use crate::{Error, Partition, Position, Record, Result};

/// Where a subscription begins. An offset or a [`Position`] converts into this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At a position; offset 0 stands for the oldest record that is left.
    At(Position),
    /// With the next record that is appended.
    End,
}

impl From<Position> for Start {
    fn from(position: Position) -> Start {
        Start::At(position)
    }
}

impl From<u64> for Start {
    fn from(offset: u64) -> Start {
        Start::At(offset.into())
    }
}

/// The records of a partition, each once and in order, across cuts and changes of the leader.
///
/// It has a connection of its own, on which the broker runs at most about 2 MiB ahead of the caller.
pub struct Subscription {
    follower: Task,
    pool: Arc<Pool>,
    feed: Feed,
    position: Position,
}

impl Subscription {
    pub(crate) async fn open(cluster: &Arc<Cluster>, partition: Partition, start: Start) -> Result<Subscription> {
        let (pool, (sink, mut feed)) = (Pool::new(cluster, WINDOW), Feed::new());
        let source = if let Start::At(position) = start { Source::At(position) } else { Source::End };
        let follower = cluster.tasks.spawn(Follower { pool: pool.clone(), partition, source, sink, claim: 0 }.run());
        loop {
            if let (_, News::Ready(position)) = feed.next(|_| true).await? {
                return Ok(Subscription { follower, pool, feed, position });
            }
        }
    }

    /// Waits for the next record. Cancelling the wait loses nothing.
    ///
    /// [`Error::Timeout`] says that no broker has served the partition for the client's timeout, and
    /// [`Error::Deleted`] that records were deleted unread. The subscription goes on after both. Other errors end it.
    pub async fn next(&mut self) -> Result<Record> {
        loop {
            match self.feed.next(|_| true).await?.1 {
                News::Ready(_) => {}
                News::Pushed(pushed) => {
                    self.position = pushed.record.next_position();
                    return Ok(pushed.record);
                }
                News::Deleted(partition, offsets) => {
                    self.position = offsets.end.into();
                    return Err(Error::Deleted { partition, offsets });
                }
            }
        }
    }

    /// Returns the position after the last record taken, from which a later subscription resumes.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Logs out. Dropping the subscription just closes its connection.
    pub async fn close(self) {
        self.follower.stop().await;
        self.pool.close().await;
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("position", &self.position).finish_non_exhaustive()
    }
}

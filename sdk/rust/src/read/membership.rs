//! Stays in a group of either kind, and follows the partitions that it assigns.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::feed::{Feed, Follower, News, Pushed, Sink, Source, report};
use crate::net::cluster::{Cluster, Pool, Target};
use crate::net::command::Command;
use crate::net::connection::{Connection, Request};
use crate::net::lock;
use crate::net::tasks::Task;
use crate::{Code, Partition, Position, Result};

/// A partition, from its assignment until it is lost.
pub struct Claim {
    pub partition: Partition,
    /// The position after the last record taken, until it is stored.
    pub unstored: Option<Position>,
    follower: Task,
}

#[derive(Default)]
pub struct Assignment {
    /// The connection of the `JOIN`, by which the coordinator knows the member.
    pub coordinator: Option<Arc<Connection>>,
    pub claims: BTreeMap<u64, Claim>,
}

pub struct Membership {
    pub group: String,
    pub pool: Arc<Pool>,
    pub assignment: Arc<Mutex<Assignment>>,
    feed: Feed,
    joiner: Task,
}

impl Membership {
    /// `source` is [`Source::Stored`] or [`Source::Share`], and so decides the kind of the group.
    pub fn new(cluster: &Arc<Cluster>, group: &str, topics: &[String], source: Source, window: usize) -> Membership {
        let (pool, (sink, feed)) = (Pool::new(cluster, window), Feed::new());
        let mut join = Command::new("JOIN").string(group).strings(topics);
        if matches!(source, Source::Share(_)) {
            join = join.word("SHARE");
        }
        let assignment = Arc::<Mutex<Assignment>>::default();
        let target = Target::Coordinator(group.into());
        let joiner =
            Joiner { pool: pool.clone(), target, join, source, sink, assignment: assignment.clone(), claims: 0 };
        Membership { group: group.into(), pool, assignment, feed, joiner: cluster.tasks.spawn(joiner.run()) }
    }

    /// Returns the next record of a partition that the member still has.
    pub async fn next(&mut self) -> Result<Box<Pushed>> {
        loop {
            let (claim, news) = self.feed.next(|claim| lock(&self.assignment).claims.contains_key(&claim)).await?;
            if let (News::Pushed(pushed), Some(claim)) = (news, lock(&self.assignment).claims.get_mut(&claim)) {
                claim.unstored = Some(pushed.record.next_position());
                return Ok(pushed);
            }
        }
    }

    pub fn partitions(&self) -> BTreeSet<Partition> {
        lock(&self.assignment).claims.values().map(|claim| claim.partition.clone()).collect()
    }

    pub async fn close(self) {
        self.joiner.stop().await;
        let claims = std::mem::take(&mut lock(&self.assignment).claims);
        for claim in claims.into_values() {
            claim.follower.stop().await;
        }
        self.pool.close().await;
    }
}

/// The task that runs `JOIN`, again and again.
struct Joiner {
    pool: Arc<Pool>,
    target: Target,
    join: Command,
    source: Source,
    sink: Sink,
    assignment: Arc<Mutex<Assignment>>,
    /// The number of claims so far.
    claims: u64,
}

impl Joiner {
    async fn run(mut self) {
        loop {
            let Err(error) = self.stay().await;
            if !report(&self.sink, 0, error).await {
                return;
            }
        }
    }

    async fn stay(&mut self) -> Result<Infallible> {
        let pool = self.pool.clone();
        let mut attempts = pool.attempts(self.target.clone(), pool.cluster.deadline());
        loop {
            let connection = attempts.connect().await?;
            let since = Instant::now();
            let Err(error) = self.obey(connection.stand(&self.join)).await;
            if std::mem::take(&mut *lock(&self.assignment)).coordinator.is_some() {
                attempts.renew(since);
            }
            if error.code() == Some(&Code::Fenced) {
                attempts.pause(connection.address(), &error).await?;
            } else {
                attempts.failed(connection.address(), error).await?;
            }
        }
    }

    async fn obey(&mut self, mut join: Request) -> Result<Infallible> {
        loop {
            let mut data = join.push().await?;
            if data.name != "ASSIGNED" {
                continue;
            }
            let (generation, mut listed) = (data.items.offset()?, data.items.list()?);
            self.assign(&join.connection, (0..listed.len()).map(|_| listed.parse()).collect::<Result<_>>()?);
            if !matches!(self.source, Source::Share(_)) {
                // If this is refused, a newer assignment or the end of the JOIN follows.
                join.connection.send(&Command::new("CONFIRM").word(join.tag).word(generation));
            }
        }
    }

    fn assign(&mut self, coordinator: &Arc<Connection>, mut partitions: BTreeSet<Partition>) {
        let mut assignment = lock(&self.assignment);
        assignment.coordinator = Some(coordinator.clone());
        assignment.claims.retain(|_, claim| partitions.remove(&claim.partition));
        for partition in partitions {
            self.claims += 1;
            let (pool, source, sink) = (self.pool.clone(), self.source.clone(), self.sink.clone());
            let follower = Follower { pool, partition: partition.clone(), source, sink, claim: self.claims };
            let follower = self.pool.cluster.tasks.spawn(follower.run());
            assignment.claims.insert(self.claims, Claim { partition, unstored: None, follower });
        }
    }
}

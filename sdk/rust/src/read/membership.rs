//! Stays in a group of either kind, and follows the partitions that it assigns.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::feed::{Feed, Follower, News, Pushed, Sink, Source, report};
use crate::net::cluster::{Cluster, Pool, Target};
use crate::net::command::Command;
use crate::net::connection::{Connection, Request};
use crate::net::tasks::Task;
use crate::net::{lock, random};
use crate::{Code, Error, Partition, Position, Result};

/// Half the `IDLE`s that a connection may have, because those of lost partitions may still be ending.
const IDLES: usize = 500;
const SHARE_IDLES: usize = 8;

/// A partition, from its assignment until it is lost.
pub struct Claim {
    pub partition: Partition,
    /// The position after the last record taken, until it is stored.
    pub unstored: Option<Position>,
    lane: usize,
    follower: Task,
}

#[derive(Default)]
pub struct Assignment {
    /// The connection of the `JOIN`, by which the coordinator knows the member.
    pub coordinator: Option<Arc<Connection>>,
    pub claims: BTreeMap<u64, Claim>,
    /// The pools of the claims. A connection takes only so many `IDLE`s, so a member may need several.
    lanes: Vec<Arc<Pool>>,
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
        // Under the same id, a member takes its own place after a coordinator's failure.
        join = join.word("MEMBER").word(format_args!("{:016x}{:016x}", random(), random()));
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
            match (news, lock(&self.assignment).claims.get_mut(&claim)) {
                (News::Pushed(pushed), Some(claim)) => {
                    claim.unstored = Some(pushed.record.next_position());
                    return Ok(pushed);
                }
                (News::Deleted(partition, offsets), Some(claim)) => {
                    claim.unstored = Some(offsets.end.into());
                    return Err(Error::Deleted { partition, offsets });
                }
                _ => {}
            }
        }
    }

    pub fn partitions(&self) -> BTreeSet<Partition> {
        lock(&self.assignment).claims.values().map(|claim| claim.partition.clone()).collect()
    }

    pub async fn close(self) {
        self.joiner.stop().await;
        let Assignment { claims, lanes, .. } = std::mem::take(&mut *lock(&self.assignment));
        for claim in claims.into_values() {
            claim.follower.stop().await;
        }
        for pool in lanes.into_iter().chain([self.pool]) {
            pool.close().await;
        }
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
        let room = if matches!(self.source, Source::Share(_)) { SHARE_IDLES } else { IDLES };
        let mut loads = vec![0; assignment.lanes.len()];
        assignment.claims.values().for_each(|claim| loads[claim.lane] += 1);
        for partition in partitions {
            let lane = loads.iter().position(|&load| load < room).unwrap_or_else(|| {
                assignment.lanes.push(if loads.is_empty() { self.pool.clone() } else { self.pool.sibling() });
                loads.push(0);
                loads.len() - 1
            });
            loads[lane] += 1;
            self.claims += 1;
            let (pool, source, sink) = (assignment.lanes[lane].clone(), self.source.clone(), self.sink.clone());
            let follower = Follower { pool, partition: partition.clone(), source, sink, claim: self.claims };
            let follower = self.pool.cluster.tasks.spawn(follower.run());
            assignment.claims.insert(self.claims, Claim { partition, unstored: None, lane, follower });
        }
    }
}

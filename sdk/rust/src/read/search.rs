//! Finds records by key and time.

use crate::net::cluster::{Pool, Target};
use crate::net::command::Command;
use crate::{Partition, Result};

const PAGE_OFFSETS: usize = 1000;

/// The conditions that a record must all meet to be found by [`Client::search`](crate::Client::search).
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Search {
    key: Option<Vec<u8>>,
    since: Option<i64>,
    before: Option<i64>,
    from: u64,
    limit: usize,
}

impl Default for Search {
    fn default() -> Search {
        Search::new()
    }
}

impl Search {
    /// Finds the first 1,000 records.
    pub fn new() -> Search {
        Search { key: None, since: None, before: None, from: 0, limit: PAGE_OFFSETS }
    }

    /// Finds only records with this key.
    pub fn key(self, key: impl Into<Vec<u8>>) -> Search {
        Search { key: Some(key.into()), ..self }
    }

    /// Finds only records of this time or later, in milliseconds since 1970.
    pub fn since(self, timestamp: i64) -> Search {
        Search { since: Some(timestamp), ..self }
    }

    /// Finds only records before this time.
    pub fn before(self, timestamp: i64) -> Search {
        Search { before: Some(timestamp), ..self }
    }

    /// Begins at this offset.
    pub fn from(self, offset: u64) -> Search {
        Search { from: offset, ..self }
    }

    /// Ends once so many records are found.
    pub fn limit(self, limit: usize) -> Search {
        Search { limit, ..self }
    }

    fn command(&self, partition: &Partition) -> Command {
        let mut command = Command::new("SEARCH").partition(partition);
        if let Some(key) = &self.key {
            command = command.word("KEY").string(key);
        }
        for (name, time) in [("SINCE", self.since), ("BEFORE", self.before)] {
            if let Some(time) = time {
                command = command.word(name).word(time);
            }
        }
        command
    }
}

pub async fn search(pool: &Pool, partition: &Partition, search: Search) -> Result<Vec<u64>> {
    let deadline = pool.cluster.deadline();
    let (mut found, mut from) = (Vec::new(), search.from);
    while found.len() < search.limit {
        let wanted = (search.limit - found.len()).min(PAGE_OFFSETS);
        let command = search.command(partition).word(format_args!("FROM {from} LIMIT {wanted}"));
        let mut reply = pool.call(Target::Leader(partition.clone()), &command, deadline).await?;
        for data in reply.data.iter_mut().filter(|data| data.name == "FOUND") {
            while data.items.len() > 0 && found.len() < search.limit {
                found.push(data.items.offset()?);
            }
        }
        let (next, end) = (reply.code.after("NEXT")?.offset()?, reply.code.after("END")?.offset()?);
        if next >= end || next <= from {
            break;
        }
        from = next;
    }
    Ok(found)
}

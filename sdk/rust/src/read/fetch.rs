//! Reads what a partition holds now.

use super::advance;
use crate::net::cluster::{Pool, Target};
use crate::net::command::Command;
use crate::{Error, Partition, Position, Record, Result};

const PAGE_RECORDS: usize = 10_000;

/// The result of [`Client::fetch`](crate::Client::fetch).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fetched {
    /// The records, in order. The offsets between them were deleted, compacted, or used by transactions.
    pub records: Vec<Record>,
    /// The position from which to go on.
    pub next: Position,
    /// The offset at which the partition ends.
    pub end: u64,
}

pub async fn fetch(pool: &Pool, partition: &Partition, from: Position, limit: usize) -> Result<Fetched> {
    if limit == 0 {
        return Err(Error::InvalidInput("the limit of a fetch is at least 1".into()));
    }
    let deadline = pool.cluster.deadline();
    let (mut records, mut next) = (Vec::new(), from);
    loop {
        let (before, wanted) = (next.offset, (limit - records.len()).min(PAGE_RECORDS));
        let command = Command::new("FETCH").partition(partition).word(format_args!("{next}:* LIMIT {wanted}"));
        let mut reply = pool.call(Target::Leader(partition.clone()), &command, deadline).await?;
        for data in &mut reply.data {
            records.extend(advance(&mut next, data, partition)?);
        }
        let (stated, end) = (reply.code.after("NEXT")?.offset()?, reply.code.after("END")?.offset()?);
        if stated != next.offset || records.len() > limit {
            return Err(Error::protocol("a FETCH does not end where its records do, or exceeds its limit"));
        }
        if records.len() == limit || next.offset >= end || next.offset == before {
            return Ok(Fetched { records, next, end });
        }
    }
}

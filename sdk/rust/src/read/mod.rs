//! The ways to read: once, by subscription, and as a member of a group.

mod feed;
pub mod fetch;
pub mod group;
mod membership;
pub mod search;
pub mod share;
pub mod subscription;

use crate::net::connection::Data;
use crate::net::response::Items;
use crate::{Error, Header, NewRecord, Partition, Position, Record, Result};

/// Takes the items of a `RECORD`, and checks its hash.
fn record_in(items: &mut Items, partition: &Partition) -> Result<Record> {
    let (offset, timestamp, hash) = (items.offset()?, items.parse()?, items.parse()?);
    let mut content = NewRecord { key: items.nullable()?, value: items.nullable()?, ..NewRecord::default() };
    let mut headers = items.list()?;
    while headers.len() > 0 {
        let name = headers.nullable()?.ok_or_else(|| Error::protocol("a header has no name"))?;
        content.headers.push(Header { name, value: headers.nullable()? });
    }
    if content.hash(offset, timestamp) != hash {
        return Err(Error::HashMismatch { offset });
    }
    let NewRecord { key, value, headers, .. } = content;
    Ok(Record { partition: partition.clone(), offset, timestamp, hash, key, value, headers })
}

/// Moves a position over a data line, and returns its record if it has one. Every offset must come once, in order.
fn advance(position: &mut Position, data: &mut Data, partition: &Partition) -> Result<Option<Record>> {
    let (first, next, record) = match data.name.as_str() {
        "RECORD" => {
            let record = record_in(&mut data.items, partition)?;
            (record.offset, record.next_position(), Some(record))
        }
        "VANISHED" => (data.items.offset()?, Position::from(data.items.offset()? + 1), None),
        _ => return Ok(None),
    };
    if first != position.offset || next.offset <= first {
        return Err(Error::protocol(format!("it sent offset {first} of {partition} where {} is due", position.offset)));
    }
    *position = next;
    Ok(record)
}

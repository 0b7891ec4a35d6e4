//! Records, their hashes, and the places that they have in a log.

use std::fmt;
use std::str::FromStr;

use ring::digest::{Context, SHA256};

use crate::{Error, Result};

/// A SHA-256 hash. It is printed and parsed as 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Hash(pub [u8; 32]);

impl Hash {
    pub(crate) fn of(parts: &[&[u8]]) -> Hash {
        let mut state = Context::new(&SHA256);
        parts.iter().for_each(|part| state.update(part));
        Hash::finish(state)
    }

    fn finish(state: Context) -> Hash {
        Hash(state.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl FromStr for Hash {
    type Err = Error;

    fn from_str(text: &str) -> Result<Hash> {
        let invalid = || Error::InvalidInput("a hash is 64 lower-case hexadecimal digits".into());
        from_hex(text).map(Hash).ok_or_else(invalid)
    }
}

pub(crate) fn write_hex(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
}

pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |c: u8| match c {
        b'0'..=b'9' => Some(c - b'0'),
        b'a'..=b'f' => Some(c - b'a' + 10),
        _ => None,
    };
    if text.len() != 2 * N {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
        *byte = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    Some(bytes)
}

/// One log of a topic, written as `orders/0`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Partition {
    /// The topic's name.
    pub topic: String,
    /// The partition's number, from 0.
    pub index: u32,
}

impl Partition {
    /// Names a partition.
    pub fn new(topic: impl Into<String>, index: u32) -> Partition {
        Partition { topic: topic.into(), index }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.index)
    }
}

impl FromStr for Partition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Partition> {
        let parsed = text.rsplit_once('/').and_then(|(topic, index)| Some(Partition::new(topic, index.parse().ok()?)));
        parsed.ok_or_else(|| Error::InvalidInput(format!("{text:?} is not a partition such as orders/0")))
    }
}

/// A place between two records, written as `42` or `42@hash`.
///
/// With a hash, the broker refuses with [`Code::Diverged`](crate::Code::Diverged) if its log is not the one that was
/// read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// The offset of the next record.
    pub offset: u64,
    /// The hash of the record at the offset before.
    pub hash: Option<Hash>,
}

impl Position {
    pub(crate) fn after(offset: u64, hash: Hash) -> Position {
        Position { offset: offset + 1, hash: Some(hash) }
    }
}

impl From<u64> for Position {
    fn from(offset: u64) -> Position {
        Position { offset, hash: None }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.offset)?;
        self.hash.map_or(Ok(()), |hash| write!(f, "@{hash}"))
    }
}

impl FromStr for Position {
    type Err = Error;

    fn from_str(text: &str) -> Result<Position> {
        let (offset, hash) = text.split_once('@').map_or((text, None), |(offset, hash)| (offset, Some(hash)));
        let invalid = |_| Error::InvalidInput(format!("{text:?} is not a position such as 42 or 42@hash"));
        Ok(Position { offset: offset.parse().map_err(invalid)?, hash: hash.map(str::parse).transpose()? })
    }
}

/// A header of a record. Names may repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The name, which is UTF-8 unless a Kafka client wrote something else.
    pub name: Vec<u8>,
    /// The value.
    pub value: Option<Vec<u8>>,
}

/// A record to append. The default has neither key nor value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewRecord {
    /// The key, which chooses the partition when only a topic is named.
    pub key: Option<Vec<u8>>,
    /// The value; none deletes the key from a compacted topic.
    pub value: Option<Vec<u8>>,
    /// The headers.
    pub headers: Vec<Header>,
    /// Milliseconds since 1970; by default the moment of the append.
    pub timestamp: Option<i64>,
}

impl NewRecord {
    /// Makes a record with this value.
    pub fn new(value: impl Into<Vec<u8>>) -> NewRecord {
        NewRecord { value: Some(value.into()), ..NewRecord::default() }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> NewRecord {
        self.key = Some(key.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<Vec<u8>>) -> NewRecord {
        self.headers.push(Header { name: name.into(), value: Some(value.into()) });
        self
    }

    /// Sets the time, in milliseconds since 1970.
    #[must_use]
    pub fn timestamp(mut self, timestamp: i64) -> NewRecord {
        self.timestamp = Some(timestamp);
        self
    }

    /// Returns the hash that this record has when it is stored at an offset with a time.
    pub fn hash(&self, offset: u64, timestamp: i64) -> Hash {
        fn put(state: &mut Context, bytes: Option<&[u8]>) {
            state.update(&bytes.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
            state.update(bytes.unwrap_or_default());
        }
        let mut state = Context::new(&SHA256);
        state.update(&[0]);
        state.update(&offset.to_be_bytes());
        state.update(&timestamp.to_be_bytes());
        put(&mut state, self.key.as_deref());
        put(&mut state, self.value.as_deref());
        state.update(&(self.headers.len() as i32).to_be_bytes());
        for header in &self.headers {
            put(&mut state, Some(&header.name));
            put(&mut state, header.value.as_deref());
        }
        Hash::finish(state)
    }
}

/// A record that was read. Its hash has been checked against its content.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The partition that stores it.
    pub partition: Partition,
    /// Its offset there.
    pub offset: u64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The hash of its offset, time, key, value and headers.
    pub hash: Hash,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// The headers.
    pub headers: Vec<Header>,
}

impl Record {
    /// Returns the position after this record, from which a reader resumes.
    pub fn next_position(&self) -> Position {
        Position::after(self.offset, self.hash)
    }
}

/// Returns the partition, below `partitions`, to which Kafka's Java client sends a key.
///
/// # Panics
///
/// If `partitions` is 0.
pub fn partition_of(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions
}

fn murmur2(key: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let little_endian = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, &byte| word << 8 | u32::from(byte));
    let mut state = 0x9747_b28c ^ key.len() as u32;
    for chunk in key.chunks(4) {
        let word = little_endian(chunk);
        state = if chunk.len() == 4 {
            let mixed = word.wrapping_mul(M);
            state.wrapping_mul(M) ^ (mixed ^ mixed >> 24).wrapping_mul(M)
        } else {
            (state ^ word).wrapping_mul(M)
        };
    }
    state = (state ^ state >> 13).wrapping_mul(M);
    state ^ state >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur2_is_kafkas() {
        let hashes = ["21", "foobar", "abc", "a-little-bit-long-string"].map(|key| murmur2(key.as_bytes()) as i32);
        assert_eq!(hashes, [-973932308, -790332482, 479470107, -985981536]);
    }

    #[test]
    fn a_hash_tells_null_from_empty() {
        assert_ne!(NewRecord::default().hash(0, 0), NewRecord::new("").hash(0, 0));
    }

    #[test]
    fn a_position_survives_its_text() {
        for position in [Position::from(7), Position::after(6, Hash([0xab; 32]))] {
            assert_eq!(position.to_string().parse(), Ok(position));
        }
        for text in ["", "-1", "7@", "7@AB", &format!("7@{}", "é".repeat(32))] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}

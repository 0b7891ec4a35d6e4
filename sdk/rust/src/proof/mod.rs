//! Signed statements about a partition's hash tree, and their verification. Nothing here needs a broker.
//!
//! Each document is parsed from its JSON with [`str::parse`], and printed as that JSON again.
//!
//! ```no_run
//! use rafka::proof::{Keys, Receipt};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let keys: Keys = std::fs::read_to_string("keys.json")?.parse()?;
//! let receipt: Receipt = std::fs::read_to_string("receipt.json")?.parse()?;
//! receipt.verify(&keys)?;
//! # Ok(()) }
//! ```

mod fields;
pub(crate) mod merkle;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use ring::signature::{ED25519, UnparsedPublicKey};
use serde_json::Value;

use crate::record::{from_hex, write_hex};
use crate::{Hash, NewRecord, Partition};
use fields::Fields;

type Result<T> = std::result::Result<T, ProofError>;

/// Why a document proves nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProofError {
    /// It is not in the format.
    Malformed(String),
    /// It is signed with a key that is not among the trusted ones.
    Untrusted(PublicKey),
    /// A signature, a path or a hash is wrong, or it is about something else than was asked.
    Invalid(&'static str),
}

impl fmt::Display for ProofError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProofError::Malformed(why) => write!(f, "the document is malformed: {why}"),
            ProofError::Untrusted(key) => write!(f, "the document is signed with the key {key}, which is not trusted"),
            ProofError::Invalid(why) => write!(f, "the proof does not hold: {why}"),
        }
    }
}

impl std::error::Error for ProofError {}

pub(crate) fn require(holds: bool, otherwise: &'static str) -> Result<()> {
    holds.then_some(()).ok_or(ProofError::Invalid(otherwise))
}

/// A broker's Ed25519 key. It is printed and parsed as 64 lower-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    fn signed(&self, statement: &str, signature: &[u8; 64]) -> bool {
        UnparsedPublicKey::new(&ED25519, self.0).verify(statement.as_bytes(), signature).is_ok()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl FromStr for PublicKey {
    type Err = ProofError;

    fn from_str(text: &str) -> Result<PublicKey> {
        let malformed = || ProofError::Malformed("a key is 64 lower-case hexadecimal digits".into());
        from_hex(text).map(PublicKey).ok_or_else(malformed)
    }
}

/// The keys that a verifier trusts: parsed from a cluster's list of keys, or collected from [`PublicKey`]s.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys(BTreeSet<PublicKey>);

impl Keys {
    /// Returns the keys.
    pub fn iter(&self) -> impl Iterator<Item = PublicKey> {
        self.0.iter().copied()
    }
}

impl FromIterator<PublicKey> for Keys {
    fn from_iter<I: IntoIterator<Item = PublicKey>>(keys: I) -> Keys {
        Keys(keys.into_iter().collect())
    }
}

impl FromStr for Keys {
    type Err = ProofError;

    fn from_str(text: &str) -> Result<Keys> {
        let json = fields::parse(text)?;
        let entries = Fields::document(&json, "keys")?.read("keys", "a list", Value::as_array)?;
        entries.iter().map(|entry| Fields(entry).hex("key").map(PublicKey)).collect()
    }
}

/// A broker's signed statement of the size and root of a partition's tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    cluster: String,
    partition: Partition,
    topic_id: String,
    start: u64,
    end: u64,
    size: u64,
    root: Hash,
    key: PublicKey,
    signature: [u8; 64],
    json: String,
}

impl Head {
    fn read(json: &Value) -> Result<Head> {
        let fields = Fields::document(json, "head")?;
        fields.number::<u64>("broker")?;
        Ok(Head {
            cluster: fields.line("cluster")?,
            partition: Partition::new(fields.line("topic")?, fields.number("partition")?),
            topic_id: fields.line("topic_id")?,
            start: fields.number("start")?,
            end: fields.number("end")?,
            size: fields.number("size")?,
            root: Hash(fields.hex("root")?),
            key: PublicKey(fields.hex("key")?),
            signature: fields.hex("signature")?,
            json: json.to_string(),
        })
    }

    /// Returns the cluster's id.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the topic's id. Its name may also be that of a tenant's topic, or of a deleted one.
    pub fn topic_id(&self) -> &str {
        &self.topic_id
    }

    /// Returns the partition.
    pub fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Returns the offsets that the tree covers.
    pub fn offsets(&self) -> std::ops::Range<u64> {
        self.start..self.end
    }

    /// Returns the number of leaves, which are batches.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the root.
    pub fn root(&self) -> Hash {
        self.root
    }

    /// Returns the key that the head claims to be signed with.
    pub fn key(&self) -> PublicKey {
        self.key
    }

    /// Checks that one of the keys has signed this head.
    pub fn verify(&self, keys: &Keys) -> Result<()> {
        if !keys.0.contains(&self.key) {
            return Err(ProofError::Untrusted(self.key));
        }
        let statement = format!("rafka head 1\n{}\n{}\n{}\n{}\n", self.tree(), self.end, self.size, self.root);
        require(self.key.signed(&statement, &self.signature), "the head's signature does not match its fields")?;
        require(self.start + self.size <= self.end, "the head has more batches than offsets")?;
        require(self.size > 0 || self.root == merkle::root(&[]), "the head has no batches, but the root of some")
    }

    /// Returns the lines that name the tree in a signed statement.
    fn tree(&self) -> String {
        let Head { cluster, partition: Partition { topic, index }, topic_id, start, .. } = self;
        format!("{cluster}\n{topic}\n{topic_id}\n{index}\n{start}")
    }

    fn identity(&self) -> (&str, &str, u32, u64) {
        (&self.cluster, &self.topic_id, self.partition.index, self.start)
    }
}

/// The proof that a record is in a partition: paths from its hash to its batch, and on to a signed [`Head`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    offset: u64,
    hash: Hash,
    index: u64,
    path: Vec<Hash>,
    batch: Batch,
    head: Head,
    record: Option<NewRecord>,
    json: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Batch {
    index: u64,
    leaf: Hash,
    count: u64,
    root: Hash,
    path: Vec<Hash>,
    signature: [u8; 64],
}

impl Receipt {
    fn read(json: &Value) -> Result<Receipt> {
        let fields = Fields::document(json, "receipt")?;
        let batch = Fields(&json["batch"]);
        Ok(Receipt {
            offset: fields.number("offset")?,
            hash: Hash(fields.hex("hash")?),
            index: fields.number("index")?,
            path: fields.path()?,
            batch: Batch {
                index: batch.number("index")?,
                leaf: Hash(batch.hex("leaf")?),
                count: batch.number("count")?,
                root: Hash(batch.hex("root")?),
                path: batch.path()?,
                signature: batch.hex("signature")?,
            },
            head: Head::read(&json["head"])?,
            record: (!json["record"].is_null()).then(|| Fields(&json["record"]).record()).transpose()?,
            json: json.to_string(),
        })
    }

    /// Returns the record's offset.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the record's hash.
    pub fn hash(&self) -> Hash {
        self.hash
    }

    /// Returns the record, if the receipt holds it.
    pub fn record(&self) -> Option<&NewRecord> {
        self.record.as_ref()
    }

    /// Returns the head to which the receipt leads.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Checks that the receipt leads from its record to a head that one of the keys has signed.
    pub fn verify(&self, keys: &Keys) -> Result<()> {
        let Receipt { offset, hash, head, batch: Batch { index, leaf, count, root, path, signature }, .. } = self;
        head.verify(keys)?;
        require(head.offsets().contains(offset), "the offset is not among those of the head")?;
        let hashed = self.record.as_ref().map(|record| record.hash(*offset, record.timestamp.unwrap_or_default()));
        require(hashed.is_none_or(|hashed| hashed == *hash), "the record does not have the receipt's hash")?;
        let reached = merkle::root_above(*hash, self.index, *count, &self.path);
        require(reached == Some(*root), "the path does not lead from the record to the root of its batch")?;
        let reached = merkle::root_above(*leaf, *index, head.size, path);
        require(reached == Some(head.root), "the path does not lead from the batch to the root of the head")?;
        let statement =
            format!("rafka record 1\n{}\n{offset}\n{hash}\n{index}\n{leaf}\n{count}\n{root}\n", head.tree());
        require(head.key.signed(&statement, signature), "the batch's signature does not match the record")
    }

    /// Returns whether the receipt's batch consists of the records with these hashes, and its record is the last.
    pub(crate) fn covers(&self, hashes: &[Hash]) -> bool {
        hashes.last() == Some(&self.hash) && self.batch.root == merkle::root(hashes)
    }
}

/// The proof that a later tree extends an earlier one, so that nothing in the earlier one was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consistency {
    size: u64,
    root: Hash,
    path: Vec<Hash>,
    head: Head,
    json: String,
}

impl Consistency {
    fn read(json: &Value) -> Result<Consistency> {
        let fields = Fields::document(json, "consistency")?;
        Ok(Consistency {
            size: fields.number("size")?,
            root: Hash(fields.hex("root")?),
            path: fields.path()?,
            head: Head::read(&json["head"])?,
            json: json.to_string(),
        })
    }

    /// Returns the later head.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Checks that this proof's head extends `earlier`, and that both are signed with trusted keys.
    pub fn verify(&self, earlier: &Head, keys: &Keys) -> Result<()> {
        earlier.verify(keys)?;
        self.head.verify(keys)?;
        require(earlier.identity() == self.head.identity(), "the heads are of different trees")?;
        require(self.size == earlier.size, "the proof starts at another size than the earlier head has")?;
        require(self.root == earlier.root, "the first batches are not those of the earlier head")?;
        let extends = merkle::is_prefix((self.size, self.root), (self.head.size, self.head.root), &self.path);
        require(extends, "the path does not lead from the earlier root to the later one")
    }
}

macro_rules! as_json {
    ($($document:ty),*) => {$(
        impl FromStr for $document {
            type Err = ProofError;

            fn from_str(text: &str) -> Result<Self> {
                Self::read(&fields::parse(text)?)
            }
        }

        impl fmt::Display for $document {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.json)
            }
        }
    )*};
}

as_json!(Head, Receipt, Consistency);

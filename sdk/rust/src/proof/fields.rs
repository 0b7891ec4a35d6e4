//! Reads the fields of a document, which may come from anyone.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::ProofError;
use crate::record::from_hex;
use crate::{Hash, Header, NewRecord};

type Result<T> = std::result::Result<T, ProofError>;

/// Parses JSON, and refuses a repeated field: a person might read one value, and the verifier check the other.
pub(super) fn parse(text: &str) -> Result<Value> {
    let text = text.trim_start_matches('\u{feff}');
    let value =
        serde_json::from_str(text).map_err(|error| ProofError::Malformed(format!("it is not JSON: {error}")))?;
    if fields_written(text) != fields_kept(&value) {
        return Err(ProofError::Malformed("an object has a field twice".into()));
    }
    Ok(value)
}

/// Counts the colons outside strings.
fn fields_written(json: &str) -> usize {
    let (mut bytes, mut quoted, mut count) = (json.bytes(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => quoted = !quoted,
            b':' if !quoted => count += 1,
            _ => {}
        }
    }
    count
}

fn fields_kept(value: &Value) -> usize {
    match value {
        Value::Object(fields) => fields.len() + fields.values().map(fields_kept).sum::<usize>(),
        Value::Array(items) => items.iter().map(fields_kept).sum(),
        _ => 0,
    }
}

#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(pub &'a Value);

impl<'a> Fields<'a> {
    pub fn document(value: &'a Value, kind: &str) -> Result<Fields<'a>> {
        if value["type"] != kind {
            return Err(ProofError::Malformed(format!("a document of the type {kind} is needed here")));
        }
        if value["version"].as_u64() != Some(1) {
            return Err(ProofError::Malformed(format!("the {kind} is not of version 1: a newer verifier may know it")));
        }
        Ok(Fields(value))
    }

    pub fn read<T>(self, name: &str, shape: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Result<T> {
        self.0.get(name).and_then(read).ok_or_else(|| ProofError::Malformed(format!("{name} must be {shape}")))
    }

    pub fn number<T: TryFrom<i64>>(self, name: &str) -> Result<T> {
        self.read(name, "a whole number in its range", |value| value.as_i64()?.try_into().ok())
    }

    /// Reads text without line ends, which would let one signed statement pass for another.
    pub fn line(self, name: &str) -> Result<String> {
        self.read(name, "one line of text", |value| {
            value.as_str().filter(|text| !text.contains(char::is_control)).map(String::from)
        })
    }

    pub fn hex<const N: usize>(self, name: &str) -> Result<[u8; N]> {
        self.read(name, "lower-case hexadecimal digits of the right number", |value| from_hex(value.as_str()?))
    }

    pub fn path(self) -> Result<Vec<Hash>> {
        self.read("path", "a list of hashes", |value| {
            value.as_array()?.iter().map(|hash| hash.as_str()?.parse().ok()).collect()
        })
    }

    pub fn record(self) -> Result<NewRecord> {
        let bytes = |value: &Value| match value {
            Value::Null => Some(None),
            _ => BASE64_STANDARD.decode(value.as_str()?).ok().map(Some),
        };
        let header = |pair: &Value| match pair.as_array()?.as_slice() {
            [name, value] => Some(Header { name: name.as_str()?.into(), value: bytes(value)? }),
            _ => None,
        };
        Ok(NewRecord {
            timestamp: Some(self.number("timestamp")?),
            key: self.read("key", "base64 or null", bytes)?,
            value: self.read("value", "base64 or null", bytes)?,
            headers: self.read("headers", "a list of pairs", |value| value.as_array()?.iter().map(header).collect())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_repeated_field_is_refused() {
        assert!(parse("\u{feff}{\"a\": \"\\\":\\\\\", \"b\": [{\"a\": 1}]}").is_ok());
        assert!(parse(r#"{"b": [{"a": 1, "\u0061": 2}]}"#).is_err());
    }
}

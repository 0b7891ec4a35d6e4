//! Writes commands. Whatever the user has named goes out as a string, so it cannot become another command.

use std::fmt::Display;
use std::io::Write;

use crate::{NewRecord, Partition};

/// A command without its tag and line end.
#[derive(Clone)]
pub struct Command(Vec<u8>);

impl Command {
    pub fn new(name: &str) -> Command {
        Command(name.into())
    }

    pub fn line(&self, tag: u64) -> Vec<u8> {
        [tag.to_string().as_bytes(), b" ", &self.0, b"\r\n"].concat()
    }

    /// Adds keywords, numbers or hashes.
    pub fn word(mut self, word: impl Display) -> Command {
        self.0.push(b' ');
        self.put(word)
    }

    pub fn string(mut self, bytes: impl AsRef<[u8]>) -> Command {
        self.0.push(b' ');
        self.put_string(bytes.as_ref())
    }

    pub fn strings(self, strings: &[String]) -> Command {
        self.word('(').separated(strings, |command, string| command.put_string(string.as_bytes())).put(')')
    }

    pub fn partition(self, partition: &Partition) -> Command {
        if partition.topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
            self.word(partition)
        } else {
            self.string(partition.to_string())
        }
    }

    /// Adds a record, in [`items_of`] items.
    pub fn record(self, record: &NewRecord) -> Command {
        let mut command = self.word("(TIME").word(record.timestamp.unwrap_or_default());
        if let Some(key) = &record.key {
            command = command.word("KEY").string(key);
        }
        command = command.word("VALUE").nullable(record.value.as_deref());
        if !record.headers.is_empty() {
            command = command.word("HEADERS (");
            command =
                command.separated(&record.headers, |to, one| to.put_string(&one.name).nullable(one.value.as_deref()));
            command = command.put(')');
        }
        command.put(')')
    }

    fn nullable(self, bytes: Option<&[u8]>) -> Command {
        match bytes {
            Some(bytes) => self.string(bytes),
            None => self.word("NIL"),
        }
    }

    fn separated<T>(self, items: &[T], put: impl Fn(Command, &T) -> Command) -> Command {
        let numbered = items.iter().enumerate();
        numbered.fold(self, |command, (at, item)| put(if at == 0 { command } else { command.put(' ') }, item))
    }

    fn put(mut self, text: impl Display) -> Command {
        write!(self.0, "{text}").expect("a Vec takes every byte");
        self
    }

    /// Writes a literal, which needs no escapes and does not count towards the length of the line.
    fn put_string(self, bytes: &[u8]) -> Command {
        let mut command = self.put(format_args!("{{{}+}}\r\n", bytes.len()));
        command.0.extend_from_slice(bytes);
        command
    }
}

/// Returns how many of a command's items a record takes.
pub fn items_of(record: &NewRecord) -> usize {
    5 + 2 * (usize::from(record.key.is_some()) + usize::from(!record.headers.is_empty()) + record.headers.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_become_a_command() {
        let command = Command::new("HEAD").partition(&Partition::new("a\r\n2 LOGOUT", 0));
        assert_eq!(command.line(1), b"1 HEAD {13+}\r\na\r\n2 LOGOUT/0\r\n");
    }

    #[test]
    fn a_record_is_a_list_of_fields() {
        let record = NewRecord::default().key("k").header("a", "").header("b", "c").timestamp(5);
        let expected = "7 APPEND (TIME 5 KEY {1+}\r\nk VALUE NIL HEADERS ({1+}\r\na {0+}\r\n {1+}\r\nb {1+}\r\nc))\r\n";
        assert_eq!(Command::new("APPEND").record(&record).line(7), expected.as_bytes());
        assert_eq!(items_of(&record), 13);
    }
}

//! Reads responses, in memory that is bounded whatever the broker sends.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use crate::{Code, Error, Result};

const LINE_BYTES: u64 = 4 << 20;
const RESPONSE_BYTES: usize = 128 << 20;
const ITEMS: usize = 1 << 20;
const DEPTH: usize = 16;

#[derive(Debug, PartialEq)]
enum Item {
    Nil,
    Atom(String),
    String(Vec<u8>),
    List(Vec<Item>),
}

/// The items of a response, taken from left to right. Those that nobody takes are ignored.
#[derive(Debug, Default)]
pub struct Items(std::vec::IntoIter<Item>);

impl Items {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn nullable(&mut self) -> Result<Option<Vec<u8>>> {
        match self.0.next() {
            Some(Item::Nil) => Ok(None),
            Some(Item::Atom(text)) => Ok(Some(text.into())),
            Some(Item::String(bytes)) => Ok(Some(bytes)),
            _ => Err(Error::protocol("a response lacks an item")),
        }
    }

    /// Takes a name. NIL is one, too.
    pub fn text(&mut self) -> Result<String> {
        let bytes = self.nullable()?.unwrap_or_else(|| "NIL".into());
        String::from_utf8(bytes).map_err(|_| Error::protocol("a text is not UTF-8"))
    }

    pub fn parse<T: FromStr>(&mut self) -> Result<T> {
        let text = self.text()?;
        text.parse().map_err(|_| Error::protocol(format!("the item {text:.80} is malformed")))
    }

    /// Takes a number that fits an int64, so adding to it cannot overflow.
    pub fn offset(&mut self) -> Result<u64> {
        self.parse::<i64>()?.try_into().map_err(|_| Error::protocol("an offset is negative"))
    }

    pub fn list(&mut self) -> Result<Items> {
        match self.0.next() {
            Some(Item::List(items)) => Ok(Items(items.into_iter())),
            _ => Err(Error::protocol("a response lacks a list")),
        }
    }

    /// Takes a keyword, and returns what follows it.
    pub fn after(&mut self, keyword: &str) -> Result<&mut Items> {
        if !self.text()?.eq_ignore_ascii_case(keyword) {
            return Err(Error::protocol(format!("a response lacks {keyword}")));
        }
        Ok(self)
    }

    /// Takes a broker's id, host and port, and returns the id and `host:port`.
    pub fn broker(&mut self) -> Result<(i32, String)> {
        let (id, host, port) = (self.parse()?, self.text()?, self.parse::<u16>()?);
        if host.len() > 255 {
            return Err(Error::protocol("a host's name is too long"));
        }
        Ok((id, if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }))
    }
}

#[derive(Debug)]
pub enum Response {
    Greeting {
        capabilities: Items,
    },
    /// `size` counts the bytes on the wire, and `weight` estimates those in memory.
    Data {
        tag: String,
        name: String,
        items: Items,
        size: usize,
        weight: usize,
    },
    Completion {
        tag: String,
        code: Result<Items>,
    },
    Continuation(String),
    Bad(String),
    Bye(String),
}

pub struct Reader<R> {
    pub input: R,
    /// Set whenever a part of a literal arrives, so a long one on a slow link is not taken for silence.
    pub pulse: Arc<AtomicBool>,
    /// The present line without its end, and the place in it.
    line: Vec<u8>,
    at: usize,
    /// The bytes and items of the present response so far.
    size: usize,
    count: usize,
}

impl<R: AsyncBufRead + Unpin> Reader<R> {
    pub fn new(input: R) -> Reader<R> {
        Reader { input, pulse: Arc::default(), line: Vec::new(), at: 0, size: 0, count: 0 }
    }

    pub async fn next(&mut self) -> Result<Response> {
        (self.size, self.count) = (0, 0);
        self.read_line().await?;
        let first = self.word();
        if first == "+" {
            return Ok(Response::Continuation(self.rest()));
        }
        let second = self.word();
        Ok(match (first.as_str(), second.to_ascii_uppercase().as_str()) {
            ("*", "OK") => Response::Greeting { capabilities: self.code().await? },
            ("*", "BAD") => Response::Bad(self.rest()),
            ("*", "BYE") => Response::Bye(self.rest()),
            ("*", _) => {
                let (name, items) = (self.word().to_ascii_uppercase(), self.items(false).await?);
                Response::Data { tag: second, name, items, size: self.size, weight: self.size + 64 * (self.count + 4) }
            }
            (_, "OK") => Response::Completion { tag: first, code: Ok(self.code().await?) },
            (_, "NO") => {
                let code = refusal(self.code().await?)?;
                Response::Completion { tag: first, code: Err(Error::refused(code, self.rest())) }
            }
            (_, "BAD") => Response::Completion { tag: first, code: Err(Error::refused(Code::Bad, self.rest())) },
            _ => return Err(Error::protocol(format!("a line begins with {:?}", format!("{first:.20} {second:.20}")))),
        })
    }

    async fn read_line(&mut self) -> Result<()> {
        self.line.clear();
        self.at = 0;
        let length = (&mut self.input).take(LINE_BYTES).read_until(b'\n', &mut self.line).await?;
        if self.line.pop() != Some(b'\n') {
            return Err(if length as u64 == LINE_BYTES {
                Error::protocol("a line is longer than 4 MiB")
            } else {
                cut()
            });
        }
        self.line.pop_if(|last| *last == b'\r');
        self.grow(length)
    }

    fn grow(&mut self, bytes: usize) -> Result<()> {
        self.size = self.size.saturating_add(bytes);
        if self.size > RESPONSE_BYTES { Err(Error::protocol("a response is larger than 128 MiB")) } else { Ok(()) }
    }

    fn take_while(&mut self, wanted: impl Fn(u8) -> bool) -> String {
        let start = self.at;
        self.at += self.line[start..].iter().take_while(|&&byte| wanted(byte)).count();
        String::from_utf8_lossy(&self.line[start..self.at]).into_owned()
    }

    fn skip(&mut self, byte: u8) -> bool {
        let found = self.line.get(self.at) == Some(&byte);
        self.at += usize::from(found);
        found
    }

    fn word(&mut self) -> String {
        let word = self.take_while(|byte| byte != b' ');
        self.skip(b' ');
        word
    }

    fn rest(&mut self) -> String {
        self.skip(b' ');
        self.take_while(|_| true)
    }

    async fn code(&mut self) -> Result<Items> {
        if self.skip(b'[') { self.items(true).await } else { Ok(Items::default()) }
    }

    /// Reads items up to the end of the response, or to the bracket that ends a code.
    async fn items(&mut self, in_code: bool) -> Result<Items> {
        let (mut items, mut outer) = (Vec::new(), Vec::new());
        loop {
            while self.skip(b' ') {}
            if outer.is_empty() && if in_code { self.skip(b']') } else { self.at == self.line.len() } {
                return Ok(Items(items.into_iter()));
            }
            self.count += 1;
            if self.count > ITEMS || outer.len() > DEPTH {
                return Err(Error::protocol("a response has too many items, or lists that are too deep"));
            }
            let item = if self.skip(b'(') {
                outer.push(std::mem::take(&mut items));
                continue;
            } else if self.skip(b')') {
                let around = outer.pop().ok_or_else(|| Error::protocol("a list ends that has not begun"))?;
                Item::List(std::mem::replace(&mut items, around))
            } else if self.skip(b'"') {
                Item::String(self.quoted()?)
            } else if self.skip(b'{') {
                Item::String(self.literal().await?)
            } else {
                self.atom()?
            };
            items.push(item);
        }
    }

    fn atom(&mut self) -> Result<Item> {
        match self.take_while(|byte| byte.is_ascii_graphic() && !b"\"()[\\]{}".contains(&byte)) {
            atom if atom.is_empty() => Err(Error::protocol("a response breaks the grammar")),
            atom if atom.eq_ignore_ascii_case("NIL") => Ok(Item::Nil),
            atom => Ok(Item::Atom(atom)),
        }
    }

    fn quoted(&mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while !self.skip(b'"') {
            self.skip(b'\\');
            bytes.push(*self.line.get(self.at).ok_or_else(|| Error::protocol("a quoted string does not end"))?);
            self.at += 1;
        }
        Ok(bytes)
    }

    async fn literal(&mut self) -> Result<Vec<u8>> {
        let length = self.take_while(|byte| byte.is_ascii_digit()).parse::<usize>().ok();
        self.skip(b'+');
        let ends_line = self.skip(b'}') && self.at == self.line.len();
        let length = length.filter(|_| ends_line).ok_or_else(|| Error::protocol("a literal is malformed"))?;
        self.grow(length)?;
        // Memory follows the bytes that arrive, not those that are announced.
        let mut bytes = Vec::with_capacity(length.min(1 << 16));
        let mut literal = (&mut self.input).take(length as u64);
        while bytes.len() < length {
            if literal.read_buf(&mut bytes).await? == 0 {
                return Err(cut());
            }
            self.pulse.store(true, Ordering::Relaxed);
        }
        self.read_line().await?;
        Ok(bytes)
    }
}

fn cut() -> Error {
    Error::Disconnected("the broker closed the connection".into())
}

fn refusal(mut code: Items) -> Result<Code> {
    Ok(match code.text()?.to_ascii_uppercase().as_str() {
        "REFERRAL" => Code::Referral(code.broker()?.1),
        "CONFLICT" => Code::Conflict { end: code.offset()? },
        name => Code::named(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8]) -> Result<Response> {
        Reader::new(tokio::io::BufReader::with_capacity(3, bytes)).next().await
    }

    #[tokio::test]
    async fn strings_are_quoted_or_literal() {
        let line = b"* 7 record 5 nil \"a\\\"\\\\\" ({4}\r\n\r\n)\xff x) {0}\n\r\n";
        let Ok(Response::Data { tag, name, mut items, size, .. }) = read(line).await else { panic!() };
        assert_eq!((tag.as_str(), name.as_str(), size), ("7", "RECORD", line.len()));
        assert_eq!((items.offset(), items.nullable(), items.text()), (Ok(5), Ok(None), Ok("a\"\\".into())));
        assert_eq!(items.list().unwrap().nullable(), Ok(Some(b"\r\n)\xff".into())));
        assert_eq!(items.nullable(), Ok(Some(vec![])));
        for end in 0..line.len() {
            assert_eq!(read(&line[..end]).await.unwrap_err(), cut());
        }
    }

    #[tokio::test]
    async fn a_sentence_is_not_parsed() {
        let Ok(Response::Completion { code, .. }) = read(b"7 NO [REFERRAL 2 ::1 9 x] (see {5}\r\n").await else {
            panic!()
        };
        assert_eq!(code.unwrap_err(), Error::refused(Code::Referral("[::1]:9".into()), "(see {5}"));
    }

    #[tokio::test]
    async fn what_breaks_the_grammar_or_a_limit_is_refused() {
        let deep = format!("* 1 X {}{}", "(".repeat(40), ")".repeat(40));
        let lines =
            ["", "HTTP/1.1 400", "* 1 X (", "* 1 X )", "* 1 X \"a\\", "* 1 X {1} a", "1 OK [a", "* 1 X {999999999}"];
        for line in lines.into_iter().chain([deep.as_str()]) {
            assert!(matches!(read(format!("{line}\r\n").as_bytes()).await, Err(Error::Protocol(_))), "{line}");
        }
        let endless = tokio::io::BufReader::new(tokio::io::repeat(b'a'));
        assert!(matches!(Reader::new(endless).next().await, Err(Error::Protocol(_))));
    }
}

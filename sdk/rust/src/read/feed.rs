//! Keeps one `IDLE` running for each partition of a reader, and queues what they push.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{advance, record_in};
use crate::net::cluster::{Pool, Target};
use crate::net::command::Command;
use crate::net::connection::{Connection, Loan, Request};
use crate::{Error, Partition, Position, Record, Result};

/// The credit of a connection: so many small records, or KiB.
pub const WINDOW: usize = 2048;
/// The rest of the window waits with each `IDLE`, so the partitions take turns.
const QUEUED: usize = 32;

pub type Sink = mpsc::Sender<Entry>;

pub struct Entry {
    /// Tells one assignment of a partition from the next; 0 if the entry belongs to none.
    pub claim: u64,
    pub news: Result<News>,
}

pub enum News {
    Ready(Position),
    Pushed(Box<Pushed>),
    Deleted(Partition, Range<u64>),
}

pub struct Pushed {
    pub record: Record,
    pub deliveries: u32,
    /// The connection and tag of the `IDLE`.
    pub idle: (Arc<Connection>, u64),
    _loan: Loan,
}

/// The user's end of the queue.
pub struct Feed {
    entries: mpsc::Receiver<Entry>,
    failure: Option<Error>,
}

impl Feed {
    pub fn new() -> (Sink, Feed) {
        let (sink, entries) = mpsc::channel(QUEUED);
        (sink, Feed { entries, failure: None })
    }

    /// Returns the next news of a claim that is still valid. Any error but a timeout is returned from then on.
    pub async fn next(&mut self, is_valid: impl Fn(u64) -> bool) -> Result<(u64, News)> {
        loop {
            if let Some(failure) = &self.failure {
                return Err(failure.clone());
            }
            let Entry { claim, news } = self.entries.recv().await.ok_or(Error::Closed)?;
            match news {
                _ if claim != 0 && !is_valid(claim) => {}
                Ok(news) => return Ok((claim, news)),
                Err(Error::Timeout(why)) => return Err(Error::Timeout(why)),
                Err(error) => self.failure = Some(error),
            }
        }
    }
}

/// Tells the user of an error, and returns whether to go on trying.
pub async fn report(sink: &Sink, claim: u64, error: Error) -> bool {
    let passes = matches!(error, Error::Timeout(_));
    sink.send(Entry { claim, news: Err(error) }).await.is_ok() && passes
}

#[derive(Clone)]
pub enum Source {
    At(Position),
    End,
    /// The position that this group has stored.
    Stored(String),
    Share(String),
}

/// The task that reads one partition.
pub struct Follower {
    pub pool: Arc<Pool>,
    pub partition: Partition,
    pub source: Source,
    pub sink: Sink,
    pub claim: u64,
}

impl Follower {
    pub async fn run(mut self) {
        loop {
            let Err(error) = self.follow().await;
            if !report(&self.sink, self.claim, error).await {
                return;
            }
        }
    }

    async fn follow(&mut self) -> Result<Infallible> {
        let pool = self.pool.clone();
        let mut attempts = pool.attempts(Target::Leader(self.partition.clone()), pool.cluster.deadline());
        loop {
            let command = self.command().await?;
            let connection = attempts.connect().await?;
            let mut idle = connection.stand(&command);
            let error = match attempts.bounded(self.ready(&mut idle)).await {
                Ok(()) => {
                    let since = Instant::now();
                    let Err(error) = self.forward(&mut idle).await;
                    attempts.renew(since);
                    error
                }
                Err(error) => error,
            };
            attempts.failed(connection.address(), error).await?;
        }
    }

    async fn command(&mut self) -> Result<Command> {
        let idle = Command::new("IDLE").partition(&self.partition);
        Ok(match &self.source {
            Source::At(position) => idle.word(position),
            Source::End => idle.word('*'),
            Source::Share(group) => idle.word("SHARE").string(group),
            Source::Stored(group) => {
                let ask = Command::new("POSITION").partition(&self.partition).string(group);
                let mut reply =
                    self.pool.call(Target::Coordinator(group.clone()), &ask, self.pool.cluster.deadline()).await?;
                let position = match reply.code.after("POSITION")?.text()?.as_str() {
                    "NIL" => Position::default(),
                    stored => stored.parse().map_err(|_| Error::protocol("a stored position is malformed"))?,
                };
                self.source = Source::At(position);
                idle.word(position)
            }
        })
    }

    async fn ready(&mut self, idle: &mut Request) -> Result<()> {
        loop {
            let mut data = idle.push().await?;
            match (data.name.as_str(), &self.source) {
                ("READY", Source::End) => self.source = Source::At(data.items.offset()?.into()),
                ("READY", _) => {}
                ("RECORD" | "VANISHED", _) => return Err(Error::protocol("an IDLE pushes before it is READY")),
                _ => continue,
            }
            return Ok(());
        }
    }

    /// Waits for room in the queue, so a new `IDLE` starts only when the records of the last one are nearly taken.
    async fn forward(&mut self, idle: &mut Request) -> Result<Infallible> {
        if let Source::At(position) = self.source {
            self.send(News::Ready(position)).await?;
        }
        loop {
            let mut data = idle.push().await?;
            let (record, deliveries) = match &mut self.source {
                Source::At(position) => {
                    let first = position.offset;
                    let record = advance(position, &mut data, &self.partition)?;
                    // Offset 0 stands for the oldest record that is left.
                    if data.name == "VANISHED" && first > 0 && data.items.text()?.eq_ignore_ascii_case("DELETED") {
                        let offsets = first..position.offset;
                        self.send(News::Deleted(self.partition.clone(), offsets)).await?;
                    }
                    (record, 1)
                }
                _ if data.name == "RECORD" => (Some(record_in(&mut data.items, &self.partition)?), data.items.parse()?),
                _ => continue,
            };
            if let Some(record) = record {
                let idle = (idle.connection.clone(), idle.tag);
                self.send(News::Pushed(Box::new(Pushed { record, deliveries, idle, _loan: data.loan }))).await?;
            }
        }
    }

    async fn send(&self, news: News) -> Result<()> {
        self.sink.send(Entry { claim: self.claim, news: Ok(news) }).await.map_err(|_| Error::Closed)
    }
}

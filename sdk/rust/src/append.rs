//! Appends to one partition: once each, in order, five at a time.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::client::Trust;
use crate::net::cluster::{Pool, Target};
use crate::net::command::{Command, items_of};
use crate::net::connection::{Connection, Reply, Request};
use crate::proof::{Receipt, require};
use crate::{Client, Code, Error, Hash, NewRecord, Partition, Position, Result};

/// A broker recognises a repeat of the last five appends.
const OPEN_MAX: usize = 5;
const RECORDS_MAX: usize = 1000;
/// The 10,000 items of a command, less those before the records.
const ITEMS_MAX: usize = 9990;

/// Records that are stored together or not at all. A [`NewRecord`] or a `Vec` of them converts into this.
#[derive(Debug, Clone)]
#[must_use]
pub struct Append {
    records: Vec<NewRecord>,
    at: Option<Position>,
    receipt: bool,
}

impl Append {
    /// Takes 1 to 1,000 records.
    pub fn new(records: impl IntoIterator<Item = NewRecord>) -> Append {
        Append { records: records.into_iter().collect(), at: None, receipt: false }
    }

    /// Stores the records only if the log ends at this position; otherwise fails with [`Code::Conflict`].
    pub fn at(self, position: impl Into<Position>) -> Append {
        Append { at: Some(position.into()), ..self }
    }

    /// Asks for a receipt, which is verified and matched with the records. The topic needs `receipts=on`.
    pub fn with_receipt(self) -> Append {
        Append { receipt: true, ..self }
    }

    fn check_limits(&self) -> Result<()> {
        if self.records.is_empty() {
            return Err(Error::InvalidInput("an append needs a record".into()));
        }
        if self.records.len() > RECORDS_MAX || self.records.iter().map(items_of).sum::<usize>() > ITEMS_MAX {
            return Err(Error::refused(Code::Limit, "too many records or headers for one append: split it"));
        }
        Ok(())
    }
}

impl From<NewRecord> for Append {
    fn from(record: NewRecord) -> Append {
        Append::new([record])
    }
}

impl From<Vec<NewRecord>> for Append {
    fn from(records: Vec<NewRecord>) -> Append {
        Append::new(records)
    }
}

/// Where records were stored. The broker's hash has been checked against the last of them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// The partition.
    pub partition: Partition,
    /// The offset of the first record.
    pub first: u64,
    /// The offset of the last record.
    pub last: u64,
    /// The time of the last record.
    pub timestamp: i64,
    /// The hash of the last record.
    pub hash: Hash,
    /// The verified receipt of the last record, if one was asked for.
    pub receipt: Option<Receipt>,
}

impl Appended {
    /// Returns the position after the records, for the next [conditional append](Append::at).
    pub fn next_position(&self) -> Position {
        Position::after(self.last, self.hash)
    }
}

/// The outcome of an append that is under way. Dropping this does not cancel it.
#[must_use = "only this tells whether the records were stored"]
pub struct Appending {
    outcome: oneshot::Receiver<Result<Appended>>,
    _client: Client,
}

impl Future for Appending {
    type Output = Result<Appended>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.outcome).poll(context).map(|outcome| outcome.unwrap_or(Err(Error::Closed)))
    }
}

impl fmt::Debug for Appending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Appending").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy)]
struct Sequence {
    producer: u64,
    epoch: u64,
    number: usize,
}

pub(crate) struct Call {
    append: Append,
    deadline: Instant,
    /// Set when it is first sent, and kept for repeats.
    sequence: Option<Sequence>,
    /// The number of its attempts that may have stored it.
    doubts: u32,
    outcome: oneshot::Sender<Result<Appended>>,
}

impl Call {
    /// Returns a call, unless it has failed already, and its future.
    pub fn new(mut append: Append, deadline: Instant, client: Client) -> (Option<Call>, Appending) {
        let (outcome, receiver) = oneshot::channel();
        let appending = Appending { outcome: receiver, _client: client };
        if let Err(error) = append.check_limits() {
            _ = outcome.send(Err(error));
            return (None, appending);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        for record in &mut append.records {
            record.timestamp.get_or_insert(now);
        }
        (Some(Call { append, deadline, sequence: None, doubts: 0, outcome }), appending)
    }

    /// Notes the answer to an attempt. Only a refusal shows that it has stored nothing.
    fn hear(&mut self, answer: &Result<Reply>) {
        if answer.as_ref().is_err_and(|error| error.code().is_some() && !error.is_transient()) {
            self.doubts -= 1;
        }
    }

    fn fail(self, error: Error) {
        _ = self.outcome.send(Err(if self.doubts > 0 { Error::MaybeStored(Box::new(error)) } else { error }));
    }

    fn command(&self, partition: &Partition, sequence: Sequence) -> Command {
        let mut command = Command::new("APPEND").partition(partition);
        if let Some(position) = self.append.at {
            command = command.word("AT").word(position);
        }
        command = command.word("SEQUENCE").word(sequence.producer).word(sequence.epoch).word(sequence.number);
        if self.append.receipt {
            command = command.word("RECEIPT");
        }
        self.append.records.iter().fold(command, Command::record)
    }
}

/// The task that sends a partition's appends.
pub(crate) struct Appender {
    pool: Arc<Pool>,
    trust: Arc<Trust>,
    partition: Partition,
    inbox: mpsc::UnboundedReceiver<Call>,
    /// The oldest calls, at most five, and the requests of the first of them, all on one connection.
    calls: VecDeque<Call>,
    open: VecDeque<Request>,
    /// The sequence of the next new call. It is none if a gap may have spoilt the producer.
    next: Option<Sequence>,
    /// A broker takes any number from a producer that it does not know, so until then a call could overtake the first.
    is_known: bool,
    /// Whether a refusal explains why the broker does not expect the next number.
    has_gap: bool,
}

impl Appender {
    pub fn new(pool: Arc<Pool>, trust: Arc<Trust>, partition: Partition, inbox: mpsc::UnboundedReceiver<Call>) -> Self {
        let (calls, open) = (VecDeque::new(), VecDeque::new());
        Appender { pool, trust, partition, inbox, calls, open, next: None, is_known: false, has_gap: false }
    }

    /// Runs until the inbox is closed and every call has its outcome.
    pub async fn run(mut self) {
        loop {
            if self.calls.is_empty() {
                let Some(call) = self.inbox.recv().await else { return };
                self.calls.push_back(call);
            }
            let decision = self.decide_oldest().await;
            let call = self.calls.pop_front().expect("the oldest call stays until it is decided");
            match decision {
                Ok(reply) => self.acknowledge(call, reply).await,
                Err(error) => self.fail(call, error),
            }
        }
    }

    async fn decide_oldest(&mut self) -> Result<Reply> {
        let pool = self.pool.clone();
        let mut attempts = pool.attempts(Target::Leader(self.partition.clone()), self.calls[0].deadline);
        loop {
            let connection = match self.open.front() {
                Some(request) => request.connection.clone(),
                None => attempts.connect().await?,
            };
            let error = match attempts.bounded(self.exchange(&connection)).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            // A broker that has forgotten the producer cannot tell a repeat, and a new producer could double it.
            if error.code() == Some(&Code::Sequence) && (self.has_gap || self.calls[0].doubts == 0) {
                attempts.bounded(self.renumber()).await?;
                attempts.pause(connection.address(), &error).await?;
            } else if attempts.may_pass(&error) {
                // Whatever those behind it hear, they are repeated with it; but only five may be open.
                for (mut request, call) in self.open.drain(..).zip(self.calls.iter_mut().skip(1)) {
                    call.hear(&attempts.bounded(request.reply()).await);
                }
                attempts.failed(connection.address(), error).await?;
            } else {
                return Err(error);
            }
        }
    }

    /// Keeps the pipeline full until the oldest call is answered.
    async fn exchange(&mut self, connection: &Arc<Connection>) -> Result<Reply> {
        if self.next.is_none() && self.calls[0].sequence.is_none() {
            let mut code = connection.send(&Command::new("PRODUCER")).reply().await?.code;
            self.next =
                Some(Sequence { producer: code.after("PRODUCER")?.offset()?, epoch: code.offset()?, number: 0 });
            (self.is_known, self.has_gap) = (false, false);
        }
        let window = if self.is_known { OPEN_MAX } else { 1 };
        loop {
            for call in self.calls.iter_mut().take(window).skip(self.open.len()) {
                if let (None, Some(next)) = (call.sequence, &mut self.next) {
                    call.sequence = Some(*next);
                    next.number = (next.number + call.append.records.len()) % (1 << 31);
                }
                let Some(sequence) = call.sequence else { break };
                call.doubts += 1;
                self.open.push_back(connection.send(&call.command(&self.partition, sequence)));
            }
            tokio::select! {
                biased;
                reply = self.open[0].reply() => {
                    self.open.pop_front();
                    self.calls[0].hear(&reply);
                    self.is_known |= reply.is_ok();
                    return reply;
                }
                Some(call) = self.inbox.recv(), if self.calls.len() < OPEN_MAX => self.calls.push_back(call),
            }
        }
    }

    /// Prepares the oldest call, which is not stored, and those behind it for a new producer.
    async fn renumber(&mut self) -> Result<()> {
        let mut at = 1;
        while let Some(mut request) = self.open.pop_front() {
            match request.reply().await {
                Ok(reply) => {
                    let stored = self.calls.remove(at).expect("every request has its call");
                    self.acknowledge(stored, reply).await;
                }
                Err(_) => at += 1,
            }
        }
        self.next = None;
        self.calls.iter_mut().for_each(|call| (call.sequence, call.doubts) = (None, 0));
        Ok(())
    }

    fn fail(&mut self, call: Call, error: Error) {
        if call.sequence.is_some() {
            self.next = None;
            self.has_gap |= error.code() != Some(&Code::Sequence);
        }
        if error.code().is_none() {
            // The call may yet be stored, and then so may those sent behind it: a new producer could double them.
            self.open.clear();
            let sent = self.calls.iter().take_while(|behind| behind.sequence.is_some()).count();
            for behind in self.calls.drain(..sent) {
                behind.fail(error.clone());
            }
        }
        call.fail(error);
    }

    async fn acknowledge(&self, call: Call, reply: Reply) {
        let outcome = self.check(&call, reply).await;
        _ = call.outcome.send(outcome);
    }

    async fn check(&self, call: &Call, mut reply: Reply) -> Result<Appended> {
        let Append { records, at, receipt } = &call.append;
        let code = reply.code.after("APPENDED")?;
        let (first, last, timestamp, hash) = (code.offset()?, code.offset()?, code.parse()?, code.parse()?);
        let is_placed = first + records.len() as u64 == last + 1 && at.is_none_or(|at| at.offset == first);
        if !is_placed || records.last().map(|record| record.hash(last, timestamp)) != Some(hash) {
            return Err(Error::HashMismatch { offset: last });
        }
        let appended = Appended { partition: self.partition.clone(), first, last, timestamp, hash, receipt: None };
        if !receipt {
            return Ok(appended);
        }
        let Ok(json) = reply.text("RECEIPT") else {
            let reason = reply.text("UNPROVEN").unwrap_or_else(|_| "the broker gave no reason".into());
            return Err(Error::Unproven { appended: Box::new(appended), reason });
        };
        let receipt: Receipt = json.parse()?;
        match self.trust.keys_for(receipt.head(), call.deadline).await {
            Ok(keys) => receipt.verify(&keys)?,
            Err(error) => return Err(Error::Unproven { appended: Box::new(appended), reason: error.to_string() }),
        }
        // A topic with LogAppendTime gives all records the acknowledged time.
        let covers = |time: Option<i64>| {
            let hash =
                |(offset, record): (u64, &NewRecord)| record.hash(offset, time.or(record.timestamp).unwrap_or(0));
            receipt.covers(&(first..).zip(records).map(hash).collect::<Vec<_>>())
        };
        let is_ours =
            *receipt.head().partition() == self.partition && (receipt.offset(), receipt.hash()) == (last, hash);
        require(is_ours && (covers(None) || covers(Some(timestamp))), "the receipt is not that of the records sent")?;
        Ok(Appended { receipt: Some(receipt), ..appended })
    }
}

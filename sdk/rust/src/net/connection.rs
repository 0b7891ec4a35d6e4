//! One connection: the commands that are open on it, and the credit of its `IDLE`s.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::command::Command;
use super::lock;
use super::response::{Items, Response};
use super::socket::Socket;
use super::tasks::{Task, Tasks};
use crate::{Code, Config, Error, Result};

/// The memory that a broker may fill with responses that nobody has taken yet.
const HELD_BYTES: usize = 128 << 20;
const CREDIT_MAX: usize = 16_384;

/// The connection closes when the last [`Arc`] of it is dropped.
pub struct Connection {
    session: Arc<Session>,
    socket_task: Task,
}

impl Connection {
    /// Connects and logs in. `window` is the credit that the broker gets.
    pub async fn open(address: &str, config: &Config, tasks: &Tasks, window: usize) -> Result<Arc<Connection>> {
        let socket = Socket::open(address, config).await?;
        let (lines, queued) = mpsc::unbounded_channel();
        let state =
            State { open: HashMap::new(), tags: 0, awaited: 0, heard: Instant::now(), held: 0, owed: 0, failure: None };
        let session = Arc::new(Session { address: address.into(), window, lines, state: Mutex::new(state) });
        let (ready, logged_in) = oneshot::channel();
        let ending = Ending(session.clone());
        let socket_task = tasks.spawn(async move { socket.serve(ending.session(), queued, ready).await });
        if logged_in.await.is_err() {
            return Err(session.failure());
        }
        if let Some(name) = &config.client_id {
            session.post(&Command::new("ID").string(name));
        }
        session.grant(window);
        Ok(Arc::new(Connection { session, socket_task }))
    }

    pub fn address(&self) -> &str {
        &self.session.address
    }

    pub fn is_alive(&self) -> bool {
        lock(&self.session.state).failure.is_none()
    }

    pub fn is_running(&self, tag: u64) -> bool {
        lock(&self.session.state).open.contains_key(&tag)
    }

    /// Queues a command at once, so commands go out in the order of these calls.
    pub fn send(self: &Arc<Self>, command: &Command) -> Request {
        self.start(command, Kind::Plain)
    }

    /// Queues a standing command, which runs until its request is dropped.
    pub fn stand(self: &Arc<Self>, command: &Command) -> Request {
        self.start(command, Kind::Standing)
    }

    fn start(self: &Arc<Self>, command: &Command, kind: Kind) -> Request {
        let (tag, events) = self.session.register(kind);
        _ = self.session.lines.send(command.line(tag));
        Request { connection: self.clone(), tag, kind, events, data: Vec::new() }
    }

    /// Ends the connection now, whoever still holds it.
    pub fn abandon(&self, why: Error) {
        self.session.fail(why);
        self.socket_task.abort();
    }
}

/// Fails what is open when the socket's task is dropped before its end.
struct Ending(Arc<Session>);

impl Ending {
    fn session(&self) -> Arc<Session> {
        self.0.clone()
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.fail(Error::Closed);
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Plain,
    Login,
    Compress,
    Standing,
}

pub enum Event {
    Data(Data),
    Challenge(String),
    Done(Result<Items>),
}

pub struct Data {
    pub name: String,
    pub items: Items,
    pub loan: Loan,
}

/// The memory and credit that a response has cost. Dropping this gives both back.
pub struct Loan {
    session: Arc<Session>,
    weight: usize,
    credit: usize,
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut state = lock(&self.session.state);
        state.held -= self.weight;
        state.owed += self.credit;
        if state.owed > self.session.window / 4 {
            let owed = std::mem::take(&mut state.owed);
            drop(state);
            self.session.grant(owed);
        }
    }
}

/// The answer to a command that ended with `OK`.
pub struct Reply {
    pub data: Vec<Data>,
    pub code: Items,
}

impl Reply {
    /// Takes the string of the first data line of this name.
    pub fn text(&mut self, name: &str) -> Result<String> {
        let data = self.data.iter_mut().find(|data| data.name == name);
        data.ok_or_else(|| Error::protocol(format!("a reply lacks {name}")))?.items.text()
    }
}

/// A command that has been sent. Waiting for it may be cancelled and begun again.
pub struct Request {
    pub connection: Arc<Connection>,
    pub tag: u64,
    kind: Kind,
    events: mpsc::UnboundedReceiver<Event>,
    data: Vec<Data>,
}

impl Request {
    pub async fn reply(&mut self) -> Result<Reply> {
        loop {
            match self.events.recv().await.ok_or(Error::Closed)? {
                Event::Data(data) => self.data.push(data),
                Event::Challenge(_) => {}
                Event::Done(code) => return Ok(Reply { code: code?, data: std::mem::take(&mut self.data) }),
            }
        }
    }

    /// Returns the next data line of a standing command. Its end, even by `OK`, is an error.
    pub async fn push(&mut self) -> Result<Data> {
        match self.events.recv().await.ok_or(Error::Closed)? {
            Event::Data(data) => Ok(data),
            Event::Done(Err(error)) => Err(error),
            _ => Err(Error::refused(Code::Unavailable, "the broker ended a standing command")),
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if self.kind == Kind::Standing && self.connection.is_running(self.tag) {
            self.connection.session.post(&Command::new("DONE").word(self.tag));
        }
    }
}

/// What a connection's users share with its socket's task.
pub struct Session {
    address: String,
    window: usize,
    lines: mpsc::UnboundedSender<Vec<u8>>,
    state: Mutex<State>,
}

struct State {
    open: HashMap<u64, (Kind, mpsc::UnboundedSender<Event>)>,
    tags: u64,
    /// The number of open commands that are not standing, and the time since which they wait in vain.
    awaited: usize,
    heard: Instant,
    /// The weight of all loans, and the credit of ended loans that has not been granted again.
    held: usize,
    owed: usize,
    failure: Option<Error>,
}

impl Session {
    /// Opens a tag. Its events end with exactly one [`Event::Done`].
    pub fn register(&self, kind: Kind) -> (u64, mpsc::UnboundedReceiver<Event>) {
        let (sender, events) = mpsc::unbounded_channel();
        let state = &mut *lock(&self.state);
        state.tags += 1;
        if let Some(failure) = &state.failure {
            _ = sender.send(Event::Done(Err(failure.clone())));
        } else {
            if state.awaited == 0 {
                state.heard = Instant::now();
            }
            state.awaited += usize::from(kind != Kind::Standing);
            state.open.insert(state.tags, (kind, sender));
        }
        (state.tags, events)
    }

    /// Sends a command whose answer only shows that the broker is alive.
    pub fn post(&self, command: &Command) {
        _ = self.lines.send(command.line(self.register(Kind::Plain).0));
    }

    fn grant(&self, credit: usize) {
        for granted in (0..credit).step_by(CREDIT_MAX) {
            self.post(&Command::new("CREDIT").word((credit - granted).min(CREDIT_MAX)));
        }
    }

    pub fn hear(&self) {
        lock(&self.state).heard = Instant::now();
    }

    /// Returns for how long the broker has owed an answer and sent nothing.
    pub fn silence(&self) -> Duration {
        let state = lock(&self.state);
        if state.awaited == 0 { Duration::ZERO } else { state.heard.elapsed() }
    }

    /// Returns whether everything behind a response is compressed.
    pub fn is_compressed_after(&self, response: &Response) -> bool {
        let Response::Completion { tag, code: Ok(_) } = response else { return false };
        tag.parse().is_ok_and(|tag| matches!(lock(&self.state).open.get(&tag), Some((Kind::Compress, _))))
    }

    /// Hands a response to its command. An error ends the connection.
    pub fn receive(self: &Arc<Self>, response: Response) -> Result<()> {
        let stray = || Error::protocol("a response belongs to no open command");
        let mut state = lock(&self.state);
        state.heard = Instant::now();
        let (receiver, event) = match response {
            Response::Data { tag, name, items, size, weight } => {
                let Some((kind, receiver)) = tag.parse().ok().and_then(|tag| state.open.get(&tag)).cloned() else {
                    return Ok(());
                };
                if state.held > HELD_BYTES {
                    return Err(Error::protocol("it has sent over 128 MiB more than was asked for"));
                }
                state.held += weight;
                let costs = kind == Kind::Standing && matches!(name.as_str(), "RECORD" | "VANISHED");
                let loan = Loan { session: self.clone(), weight, credit: if costs { 1 + size / 1024 } else { 0 } };
                (receiver, Event::Data(Data { name, items, loan }))
            }
            Response::Completion { tag, code } => {
                let (kind, receiver) = tag.parse().ok().and_then(|tag| state.open.remove(&tag)).ok_or_else(stray)?;
                state.awaited -= usize::from(kind != Kind::Standing);
                match code {
                    // The broker hangs up now, and the cut must not hide the reason.
                    Err(error) if kind == Kind::Login => return Err(login_failure(error)),
                    code => (receiver, Event::Done(code)),
                }
            }
            Response::Continuation(text) => {
                let (_, receiver) = state.open.values().find(|(kind, _)| *kind == Kind::Login).ok_or_else(stray)?;
                (receiver.clone(), Event::Challenge(text))
            }
            Response::Greeting { .. } => return Ok(()),
            Response::Bad(why) => return Err(Error::protocol(format!("it did not understand a line: {why}"))),
            Response::Bye(why) => return Err(Error::Disconnected(format!("the broker said goodbye: {why}"))),
        };
        drop(state); // An event that nobody wants is dropped here, and its loan takes the lock.
        _ = receiver.send(event);
        Ok(())
    }

    pub fn fail(&self, error: Error) {
        let state = &mut *lock(&self.state);
        let failure = state.failure.get_or_insert(error);
        for (_, (_, receiver)) in state.open.drain() {
            _ = receiver.send(Event::Done(Err(failure.clone())));
        }
    }

    fn failure(&self) -> Error {
        lock(&self.state).failure.clone().unwrap_or(Error::Closed)
    }
}

fn login_failure(error: Error) -> Error {
    match error {
        Error::Refused { code, message } if code != Code::Unavailable => Error::Authentication(message),
        transient => transient,
    }
}

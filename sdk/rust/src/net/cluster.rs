//! Finds the broker that serves a command, and tries again until a deadline.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::command::Command;
use super::connection::{Connection, Reply};
use super::tasks::Tasks;
use super::{lock, random};
use crate::{Code, Config, Error, Partition, Result};

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// For this long a topic that a broker does not know may just be new.
const NEW_TOPIC: Duration = Duration::from_secs(1);
const FAREWELL: Duration = Duration::from_secs(1);
const BROKERS_MAX: usize = 1024;

/// What decides the broker of a command.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Target {
    Any,
    Leader(Partition),
    Coordinator(String),
}

/// What a client and its readers share.
pub struct Cluster {
    pub config: Config,
    pub tasks: Tasks,
    routes: Mutex<Routes>,
}

struct Routes {
    /// The configured servers and all that brokers have named. The one at `current` gets what has no known place.
    brokers: Vec<String>,
    current: usize,
    places: HashMap<Target, String>,
}

impl Cluster {
    pub fn new(config: Config) -> Arc<Cluster> {
        let routes = Mutex::new(Routes { brokers: config.servers.clone(), current: 0, places: HashMap::new() });
        Arc::new(Cluster { config, tasks: Tasks::new(), routes })
    }

    pub fn deadline(&self) -> Instant {
        Instant::now() + self.config.timeout
    }

    /// Notes that the broker at an address serves a target.
    pub fn learn(&self, target: Target, address: &str) {
        let mut routes = lock(&self.routes);
        if routes.brokers.len() < BROKERS_MAX && !routes.brokers.iter().any(|known| known == address) {
            routes.brokers.push(address.into());
        }
        if target != Target::Any {
            routes.places.insert(target, address.into());
        }
    }

    fn forget(&self, target: &Target, address: &str) {
        let routes = &mut *lock(&self.routes);
        routes.places.remove(target);
        if routes.brokers[routes.current] == address {
            routes.current = (routes.current + 1) % routes.brokers.len();
        }
    }

    fn address_of(&self, target: &Target) -> String {
        let routes = lock(&self.routes);
        routes.places.get(target).unwrap_or(&routes.brokers[routes.current]).clone()
    }
}

type Slot = Arc<tokio::sync::Mutex<Option<Arc<Connection>>>>;

/// One connection for each broker. Credit belongs to a connection, so each reader has a pool of its own.
pub struct Pool {
    pub cluster: Arc<Cluster>,
    window: usize,
    slots: Mutex<HashMap<String, Slot>>,
}

impl Pool {
    pub fn new(cluster: &Arc<Cluster>, window: usize) -> Arc<Pool> {
        Arc::new(Pool { cluster: cluster.clone(), window, slots: Mutex::default() })
    }

    pub fn sibling(&self) -> Arc<Pool> {
        Pool::new(&self.cluster, self.window)
    }

    pub fn attempts(&self, target: Target, deadline: Instant) -> Attempts<'_> {
        Attempts {
            pool: self,
            target,
            deadline,
            began: deadline - self.cluster.config.timeout,
            failures: 0,
            last: String::new(),
        }
    }

    /// Runs a command that is safe to repeat.
    pub async fn call(&self, target: Target, command: &Command, deadline: Instant) -> Result<Reply> {
        let mut attempts = self.attempts(target, deadline);
        loop {
            let connection = attempts.connect().await?;
            match attempts.bounded(connection.send(command).reply()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => attempts.failed(connection.address(), error).await?,
            }
        }
    }

    async fn connection(&self, address: &str) -> Result<Arc<Connection>> {
        let Cluster { config, tasks, .. } = &*self.cluster;
        if tasks.are_stopped() {
            return Err(Error::Closed);
        }
        let slot = {
            let mut slots = lock(&self.slots);
            if !slots.contains_key(address) {
                slots.retain(|_, slot| Arc::strong_count(slot) > 1 || alive(slot).is_some());
            }
            slots.entry(address.into()).or_default().clone()
        };
        let opening = async {
            let mut slot = slot.lock().await;
            if let Some(connection) = slot.as_ref().filter(|connection| connection.is_alive()) {
                return Ok(connection.clone());
            }
            Ok(slot.insert(Connection::open(address, config, tasks, self.window).await?).clone())
        };
        // Each of the servers gets its turn before the deadline, even if those before it are silent.
        let patience = config.timeout / config.servers.len().clamp(2, 8) as u32;
        let silent = "no greeting: is this a native listener, and does it agree about TLS?";
        timeout(patience, opening).await.unwrap_or_else(|_| Err(Error::Disconnected(silent.into())))
    }

    /// Logs out everywhere, which also leaves groups and releases locks.
    pub async fn close(&self) {
        let connections: Vec<_> = lock(&self.slots).drain().filter_map(|(_, slot)| alive(&slot)).collect();
        let farewells: Vec<_> = connections.iter().map(|connection| connection.send(&Command::new("LOGOUT"))).collect();
        let deadline = Instant::now() + FAREWELL.min(self.cluster.config.timeout);
        for mut farewell in farewells {
            _ = timeout_at(deadline, farewell.reply()).await;
            farewell.connection.abandon(Error::Closed);
        }
    }
}

fn alive(slot: &Slot) -> Option<Arc<Connection>> {
    slot.try_lock().ok()?.clone().filter(|connection| connection.is_alive())
}

/// The attempts of one operation.
pub struct Attempts<'a> {
    pool: &'a Pool,
    target: Target,
    deadline: Instant,
    began: Instant,
    failures: u32,
    last: String,
}

impl Attempts<'_> {
    /// Returns a connection to the broker that is believed to serve the target.
    pub async fn connect(&mut self) -> Result<Arc<Connection>> {
        loop {
            if Instant::now() >= self.deadline {
                return Err(self.timed_out());
            }
            let address = self.pool.cluster.address_of(&self.target);
            match self.bounded(self.pool.connection(&address)).await {
                Ok(connection) => return Ok(connection),
                Err(error) => self.failed(&address, error).await?,
            }
        }
    }

    pub async fn bounded<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        timeout_at(self.deadline, work).await.unwrap_or_else(|_| Err(self.timed_out()))
    }

    pub fn may_pass(&self, error: &Error) -> bool {
        let grace = NEW_TOPIC.min(self.pool.cluster.config.timeout / 4);
        error.is_transient() || (error.code() == Some(&Code::Nonexistent) && self.began.elapsed() < grace)
    }

    /// Prepares another attempt, or returns the error if it is final.
    pub async fn failed(&mut self, address: &str, error: Error) -> Result<()> {
        if !self.may_pass(&error) {
            return Err(error);
        }
        match error.code() {
            Some(Code::Referral(other)) if self.target != Target::Any => {
                self.pool.cluster.learn(self.target.clone(), other);
            }
            _ => self.pool.cluster.forget(&self.target, address),
        }
        self.pause(address, &error).await
    }

    /// Waits, twice as long each time and out of step with other clients. Only a first referral is followed at once.
    pub async fn pause(&mut self, address: &str, error: &Error) -> Result<()> {
        self.last = format!("; the last failure was at {address}: {error}");
        self.failures += 1;
        if self.failures == 1 && matches!(error.code(), Some(Code::Referral(_))) {
            return Ok(());
        }
        let longest = LONGEST_PAUSE.min(self.pool.cluster.config.timeout / 8);
        let pause = (FIRST_PAUSE * (1 << (self.failures - 1).min(8))).min(longest);
        let share = 50 + random() % 51;
        self.bounded(async {
            sleep(pause * share as u32 / 100).await;
            Ok(())
        })
        .await
    }

    /// Begins anew after a standing command has run. Pauses go on growing if it did not last.
    pub fn renew(&mut self, ran_since: Instant) {
        (self.began, self.deadline) = (Instant::now(), self.pool.cluster.deadline());
        if ran_since.elapsed() > LONGEST_PAUSE {
            self.failures = 0;
        }
    }

    fn timed_out(&self) -> Error {
        Error::Timeout(format!("no broker has served this within {:?}{}", self.pool.cluster.config.timeout, self.last))
    }
}

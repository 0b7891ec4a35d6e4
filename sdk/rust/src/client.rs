//! The client, and its view of a topic.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::append::{Appender, Call};
use crate::net::cluster::{Cluster, Pool, Target};
use crate::net::command::Command;
use crate::net::connection::Reply;
use crate::net::lock;
use crate::net::tasks::Task;
use crate::proof::{Consistency, Head, Keys, Receipt, require};
use crate::{Append, Appending, Code, Config, Error, Fetched, Member, NewRecord, Partition, Position, Result};
use crate::{Search, ShareMember, Start, Subscription, partition_of, read};

/// How often a client looks for new brokers, and a [`Topic`] for new partitions.
const REFRESH: Duration = Duration::from_secs(60);

type Appenders = HashMap<Partition, (mpsc::UnboundedSender<Call>, Task)>;

/// A client of one cluster. Clones are cheap, and share its connections.
///
/// Every call follows referrals, reconnects, and ends within the [timeout](Config::timeout).
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    pool: Arc<Pool>,
    trust: Arc<Trust>,
    /// None once the client is closing.
    appenders: Mutex<Option<Appenders>>,
    discovery: Task,
}

impl Client {
    /// Connects to `host:port` without TLS or a login. [`Config`] has everything else.
    pub async fn connect(server: &str) -> Result<Client> {
        Config::new([server]).connect().await
    }

    pub(crate) async fn open(config: Config) -> Result<Client> {
        let cluster = Cluster::new(config);
        let pool = Pool::new(&cluster, 0);
        pool.attempts(Target::Any, cluster.deadline()).connect().await?;
        let trust = Arc::new(Trust { pool: pool.clone(), learnt: Mutex::default() });
        let discovery = cluster.tasks.spawn(discover(pool.clone()));
        Ok(Client(Arc::new(Inner { pool, trust, appenders: Mutex::new(Some(HashMap::new())), discovery })))
    }

    fn cluster(&self) -> &Arc<Cluster> {
        &self.0.pool.cluster
    }

    /// Creates a topic, or fails with [`Code::AlreadyExists`], also if an attempt that was cut off has created it.
    pub async fn create_topic(&self, name: &str, partitions: u32) -> Result<()> {
        let command = Command::new("CREATE").string(name).word("PARTITIONS").word(partitions);
        self.0.pool.call(Target::Any, &command, self.cluster().deadline()).await.map(drop)
    }

    /// Looks up a topic, to append to it by key.
    pub async fn topic(&self, name: &str) -> Result<Topic> {
        let pool = self.0.pool.clone();
        let mut attempts = self.0.pool.attempts(Target::Any, self.cluster().deadline());
        let partitions = loop {
            let connection = attempts.connect().await?;
            let listed = attempts.bounded(connection.send(&Command::new("LIST").string(name)).reply()).await;
            match listed.and_then(|reply| learn(&pool.cluster, name, reply)) {
                Ok(partitions) => break partitions,
                Err(error) => attempts.failed(connection.address(), error).await?,
            }
        };
        let spread = Arc::new(Mutex::new(Spread { partitions, turn: 0 }));
        let _refresh = Arc::new(self.cluster().tasks.spawn(refresh(pool, name.into(), spread.clone())));
        Ok(Topic { client: self.clone(), name: name.into(), spread, _refresh })
    }

    /// Returns the offsets that a partition holds.
    pub async fn offsets(&self, partition: &Partition) -> Result<Range<u64>> {
        let command = Command::new("SELECT").partition(partition);
        let mut code =
            self.0.pool.call(Target::Leader(partition.clone()), &command, self.cluster().deadline()).await?.code;
        Ok(code.after("START")?.offset()?..code.after("END")?.offset()?)
    }

    /// Stores records exactly once, across cuts and changes of the leader.
    ///
    /// The append begins with this call, not when its future is polled. Appends to a partition are stored in the
    /// order of the calls, which need not wait for each other. Five are on the wire at a time, and the others wait
    /// in memory. After a refusal or a timeout nothing is stored, unless it comes as [`Error::MaybeStored`].
    pub fn append(&self, partition: &Partition, records: impl Into<Append>) -> Appending {
        let (call, appending) = Call::new(records.into(), self.cluster().deadline(), self.clone());
        if let (Some(call), Some(appenders)) = (call, &mut *lock(&self.0.appenders)) {
            let (inbox, _) = appenders.entry(partition.clone()).or_insert_with(|| {
                let (inbox, calls) = mpsc::unbounded_channel();
                let appender = Appender::new(self.0.pool.clone(), self.0.trust.clone(), partition.clone(), calls);
                (inbox, self.cluster().tasks.spawn(appender.run()))
            });
            _ = inbox.send(call);
        }
        appending
    }

    /// Reads `limit` records, or all up to the partition's end, without waiting for new ones.
    pub async fn fetch(&self, partition: &Partition, from: impl Into<Position>, limit: usize) -> Result<Fetched> {
        read::fetch::fetch(&self.0.pool, partition, from.into(), limit).await
    }

    /// Returns the offsets of the records that meet a search's conditions, in order.
    pub async fn search(&self, partition: &Partition, search: Search) -> Result<Vec<u64>> {
        read::search::search(&self.0.pool, partition, search).await
    }

    /// Follows a partition. This returns once its leader has begun; [`Code::Diverged`] may come from the first `next`.
    pub async fn subscribe(&self, partition: &Partition, from: impl Into<Start>) -> Result<Subscription> {
        Subscription::open(self.cluster(), partition.clone(), from.into()).await
    }

    /// Joins a consumer group in the background. A refusal comes from [`Member::next`].
    pub fn join(&self, group: &str, topics: impl IntoIterator<Item = impl Into<String>>) -> Member {
        Member::new(self.cluster(), group, topics.into_iter().map(Into::into).collect())
    }

    /// Joins a share group in the background. A refusal comes from [`ShareMember::next`].
    pub fn join_share(&self, group: &str, topics: impl IntoIterator<Item = impl Into<String>>) -> ShareMember {
        ShareMember::new(self.cluster(), group, topics.into_iter().map(Into::into).collect())
    }

    /// Returns the keys with which the cluster says that it signs.
    pub async fn keys(&self) -> Result<Keys> {
        self.0.trust.ask(Target::Any, self.cluster().deadline()).await
    }

    /// Returns the verified head of a partition's tree.
    pub async fn head(&self, partition: &Partition) -> Result<Head> {
        let deadline = self.cluster().deadline();
        let command = Command::new("HEAD").partition(partition);
        let head: Head =
            self.0.pool.call(Target::Leader(partition.clone()), &command, deadline).await?.text("HEAD")?.parse()?;
        head.verify(&self.0.trust.keys_for(&head, deadline).await?)?;
        require(head.partition() == partition, "the head is of another partition")?;
        Ok(head)
    }

    /// Returns the verified receipt of a record, with the record inside it.
    pub async fn prove(&self, partition: &Partition, offset: u64) -> Result<Receipt> {
        let deadline = self.cluster().deadline();
        let command = Command::new("PROVE").partition(partition).word(offset).word("RECORD");
        let mut reply = self.0.pool.call(Target::Leader(partition.clone()), &command, deadline).await?;
        let receipt: Receipt = reply.text("RECEIPT")?.parse()?;
        receipt.verify(&self.0.trust.keys_for(receipt.head(), deadline).await?)?;
        require(
            receipt.head().partition() == partition && receipt.offset() == offset,
            "the receipt is of another record",
        )?;
        Ok(receipt)
    }

    /// Returns the verified proof that a partition's present tree extends an earlier head.
    pub async fn consist(&self, earlier: &Head) -> Result<Consistency> {
        let deadline = self.cluster().deadline();
        let command = Command::new("CONSIST").partition(earlier.partition()).word(earlier.size());
        let mut reply = self.0.pool.call(Target::Leader(earlier.partition().clone()), &command, deadline).await?;
        let proof: Consistency = reply.text("CONSISTENCY")?.parse()?;
        self.0.trust.keys_for(earlier, deadline).await?;
        proof.verify(earlier, &self.0.trust.keys_for(proof.head(), deadline).await?)?;
        Ok(proof)
    }

    /// Waits for the appends under way, then ends every connection and task, also those of clones and readers.
    ///
    /// Dropping the last clone ends the client's own tasks, too, but without waiting for anything.
    pub async fn close(&self) {
        let appenders = lock(&self.0.appenders).take().unwrap_or_default();
        let tasks: Vec<Task> = appenders.into_values().map(|(_, task)| task).collect();
        for task in tasks {
            task.finished().await;
        }
        self.0.discovery.abort();
        self.0.pool.close().await;
        self.cluster().tasks.stop().await;
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.cluster().config.servers).finish()
    }
}

/// A topic whose partitions are chosen for the caller. It notices new partitions within a minute.
#[derive(Clone)]
pub struct Topic {
    client: Client,
    name: String,
    spread: Arc<Mutex<Spread>>,
    _refresh: Arc<Task>,
}

struct Spread {
    partitions: u32,
    turn: u32,
}

impl Topic {
    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        lock(&self.spread).partitions
    }

    /// Returns the partition to which Kafka's Java client sends a key. Without a key, partitions take turns.
    pub fn partition_for(&self, key: Option<&[u8]>) -> Partition {
        let spread = &mut *lock(&self.spread);
        let index = key.map_or_else(
            || {
                spread.turn = (spread.turn + 1) % spread.partitions;
                spread.turn
            },
            |key| partition_of(key, spread.partitions),
        );
        Partition::new(&self.name, index)
    }

    /// Appends a record to the partition of its key, as [`Client::append`] does.
    pub fn append(&self, record: NewRecord) -> Appending {
        self.client.append(&self.partition_for(record.key.as_deref()), record)
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}

/// Learns of the other brokers while one still answers.
async fn discover(pool: Arc<Pool>) {
    loop {
        _ = list(&pool, ".").await; // No topic has this name.
        sleep(REFRESH).await;
    }
}

async fn refresh(pool: Arc<Pool>, topic: String, spread: Arc<Mutex<Spread>>) {
    loop {
        sleep(REFRESH).await;
        if let Ok(partitions) = list(&pool, &topic).await {
            lock(&spread).partitions = partitions;
        }
    }
}

async fn list(pool: &Pool, topic: &str) -> Result<u32> {
    let reply = pool.call(Target::Any, &Command::new("LIST").string(topic), pool.cluster.deadline()).await?;
    learn(&pool.cluster, topic, reply)
}

/// Notes the brokers and leaders in the reply to `LIST`, and returns the topic's number of partitions.
fn learn(cluster: &Cluster, topic: &str, reply: Reply) -> Result<u32> {
    let (mut brokers, mut leaders) = (HashMap::new(), Vec::<i32>::new());
    for mut data in reply.data {
        if data.name == "BROKER" {
            let (id, address) = data.items.broker()?;
            cluster.learn(Target::Any, &address);
            brokers.insert(id, address);
        } else if data.name == "TOPIC" && data.items.text()? == topic {
            data.items.text()?;
            let mut listed = data.items.list()?;
            leaders = (0..listed.len()).map(|_| listed.parse()).collect::<Result<_>>()?;
        }
    }
    for (index, leader) in (0..).zip(&leaders) {
        if let Some(address) = brokers.get(leader) {
            cluster.learn(Target::Leader(Partition::new(topic, index)), address);
        }
    }
    match leaders.len() {
        0 => Err(Error::refused(Code::Nonexistent, format!("there is no topic {topic}, or this user may not see it"))),
        count => Ok(count as u32),
    }
}

/// The keys that proofs are verified against: the user's, or else the cluster's.
pub(crate) struct Trust {
    pool: Arc<Pool>,
    learnt: Mutex<Keys>,
}

impl Trust {
    pub async fn keys_for(&self, head: &Head, deadline: Instant) -> Result<Keys> {
        if let Some(keys) = &self.pool.cluster.config.keys {
            return Ok(keys.clone());
        }
        let learnt = lock(&self.learnt).clone();
        if learnt.iter().any(|key| key == head.key()) {
            return Ok(learnt);
        }
        // Other brokers than the leader that signed may not know a new key yet.
        self.ask(Target::Leader(head.partition().clone()), deadline).await
    }

    async fn ask(&self, target: Target, deadline: Instant) -> Result<Keys> {
        let keys: Keys = self.pool.call(target, &Command::new("KEYS"), deadline).await?.text("KEYS")?.parse()?;
        lock(&self.learnt).clone_from(&keys);
        Ok(keys)
    }
}

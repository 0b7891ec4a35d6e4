//! Rust's krafka against a broker: one scenario. Each fact seen is a line of JSON.
//!
//!     matrix BOOTSTRAP NAME
//!     matrix agent BOOTSTRAP
//!
//! NAME is the topic and the group, and the beginning of the names of more topics; NAME-python-CODEC are there already.
//! After the facts "restart" and "kill" the program waits for a line on its input: the broker goes away meanwhile.

mod admin;
mod agent;
mod client;

use std::collections::{BTreeMap, BTreeSet};
use std::io::stdin;
use std::time::Duration;

use client::{Client, Member, One, Outcome};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(30);
const BASE: i64 = 1_600_000_000_000; // milliseconds
const SENT: usize = 300; // records to three partitions before the restart
const LATER: usize = 30; // and after it

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, name] = &words[..] else {
        return Err("usage: matrix BOOTSTRAP NAME".into());
    };
    if bootstrap == "agent" {
        return agent::serve_commands(name).await;
    }
    let client = Client::new(bootstrap).await?;
    topics(&client, name).await?;
    compression(&client, name).await?;
    content(&client, name).await?;
    times(&client, name).await?;
    refusals(&client, name).await?;
    group(&client, name).await?;
    ask("restart").await?;
    resume(&client, name).await?;
    through(&client, name).await?;
    tell("administered", admin::administer(&client, name).await?);
    client.remove(name).await?;
    tell("removed", json!(client.partitions(name).await?.is_none()));
    client.close().await
}

fn tell(fact: &str, seen: Value) {
    println!("{}", json!({"fact": fact, "seen": seen}));
}

/// Ask for something to be done to the broker, and wait until it is.
async fn ask(what: &str) -> Outcome<()> {
    tell(what, json!(true));
    spawn_blocking(|| stdin().read_line(&mut String::new())).await??;
    Ok(())
}

async fn topics(client: &Client, name: &str) -> Outcome<()> {
    client.create(name, 3, &[]).await?;
    let again = client::code(client.create(name, 3, &[]).await)?;
    tell("created", json!({"partitions": client.partitions(name).await?, "again": again}));
    Ok(())
}

/// The content of a record of the topics of codecs, as the test's own.
fn value(number: usize) -> Vec<u8> {
    format!("{number}:{}", "abcdefgh".repeat(number * 37 % 200)).into_bytes()
}

async fn compression(client: &Client, name: &str) -> Outcome<()> {
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let own = format!("{name}-{codec}");
        client.create(&own, 1, &[]).await?;
        let records = (0..60).map(|number| One::of(0, value(number))).collect();
        let places = client.produce(codec, &own, records).await?;
        let own = same(&client.read(&own, 60).await?);
        let python = same(&client.read(&format!("{name}-python-{codec}"), 60).await?);
        let offsets = [places[0].1, places[59].1];
        tell(&format!("codec-{codec}"), json!({"offsets": offsets, "own": own, "python": python}));
    }
    Ok(())
}

fn same(records: &[One]) -> bool {
    let right = |(at, one): (usize, &One)| one.offset == at as i64 && one.value == Some(value(at));
    records.len() == 60 && records.iter().enumerate().all(right)
}

fn text(some: &Option<Vec<u8>>) -> Option<String> {
    some.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

async fn content(client: &Client, name: &str) -> Outcome<()> {
    let topic = format!("{name}-content");
    client.create(&topic, 1, &[]).await?;
    let some = |text: &str| Some(text.as_bytes().to_vec());
    let pair = |key: &str, value: &str| (key.to_string(), value.to_string());
    let headers = vec![pair("trace", "one"), pair("span", "two")];
    let rows = [
        (some("k"), some("v"), headers),
        (some("gone"), None, vec![]),
        (some(""), some(""), vec![]),
        (None, some("no key"), vec![]),
    ];
    let records = rows.into_iter().zip(BASE..).map(|((key, value, headers), time)| One {
        time: Some(time),
        key,
        value,
        headers,
        ..One::default()
    });
    client.produce("none", &topic, records.collect()).await?;
    let seen: Vec<Value> = client
        .read(&topic, 4)
        .await?
        .iter()
        .map(|one| json!([one.time.map(|time| time - BASE), text(&one.key), text(&one.value), one.headers]))
        .collect();
    tell("content", json!(seen));
    Ok(())
}

async fn times(client: &Client, name: &str) -> Outcome<()> {
    let topic = format!("{name}-times");
    client.create(&topic, 1, &[]).await?;
    let records = (0..10).map(|number| One { time: Some(BASE + number * 1000), ..One::of(0, b"v".to_vec()) });
    client.produce("none", &topic, records.collect()).await?;
    let mut seen = vec![];
    for after in [0, 4500, 9000] {
        seen.push(client.at(&topic, BASE + after).await?);
    }
    tell("times", json!(seen));
    Ok(())
}

async fn refusals(client: &Client, name: &str) -> Outcome<()> {
    let one = |size| vec![One::of(0, vec![b'x'; size])];
    let unknown = client::code(client.produce("none", &format!("{name}-unknown"), one(1)).await)?;
    let small = format!("{name}-small");
    client.create(&small, 1, &[("max.message.bytes", "2000")]).await?;
    let large = client::code(client.produce("none", &small, one(5000)).await)?;
    tell("refusals", json!({"unknown topic": unknown, "too large": large}));
    Ok(())
}

/// Records for three partitions in turn.
fn spread(from: usize, count: usize) -> Vec<One> {
    let one = |number: usize| {
        let text = number.to_string().into_bytes();
        One { key: Some(text.clone()), ..One::of((number % 3) as i32, text) }
    };
    (from..from + count).map(one).collect()
}

/// The first and the last offset of each partition; its offsets must come in a row, each once.
fn by_partition(places: impl IntoIterator<Item = (i32, i64)>) -> BTreeMap<i32, [i64; 2]> {
    let mut seen = BTreeMap::new();
    for (partition, offset) in places {
        let bounds = seen.entry(partition).or_insert([offset, offset - 1]);
        assert_eq!(offset, bounds[1] + 1, "in a row in partition {partition}");
        bounds[1] = offset;
    }
    seen
}

fn places(records: &[One]) -> impl Iterator<Item = (i32, i64)> {
    records.iter().map(|one| (one.partition, one.offset))
}

async fn group(client: &Client, name: &str) -> Outcome<()> {
    let members = [client.join(name, name).await?, client.join(name, name).await?];
    let mut records: [Vec<One>; 2] = Default::default();
    let deadline = Instant::now() + PATIENCE;
    let shares = loop {
        take(&members, &mut records).await?;
        let shares = client.assigned(name, name).await?;
        let all = shares.iter().map(Vec::len).sum::<usize>();
        if shares.len() == 2 && all == 3 && shares.iter().all(|share| !share.is_empty()) {
            break shares;
        }
        assert!(Instant::now() < deadline, "waited for a share of the partitions for each member: {shares:?}");
    };
    let early = records.concat().len();
    let produced = client.produce("none", name, spread(0, SENT)).await?;
    while records.iter().map(Vec::len).sum::<usize>() < SENT {
        assert!(Instant::now() < deadline, "waited for all records");
        take(&members, &mut records).await?;
    }
    for one in &members {
        one.commit().await?;
    }
    let committed = client.committed(name, name).await?;
    for one in members {
        one.leave().await?;
    }
    let mut readers: Vec<BTreeSet<i32>> =
        records.iter().map(|some| some.iter().map(|one| one.partition).collect()).collect();
    readers.sort();
    let (produced, read) = (by_partition(produced), by_partition(places(&records.concat())));
    tell("group", json!({
        "early": early, "shares": shares, "readers": readers, "produced": produced, "read": read, "committed": committed,
    }));
    Ok(())
}

/// Give what the members have next, at once: each takes part in a rebalance while it polls.
async fn take(members: &[Member; 2], records: &mut [Vec<One>; 2]) -> Outcome<()> {
    let (one, other) = tokio::join!(members[0].next(), members[1].next());
    records[0].extend(one?);
    records[1].extend(other?);
    Ok(())
}

async fn resume(client: &Client, name: &str) -> Outcome<()> {
    let before = client.committed(name, name).await?;
    let produced = by_partition(client.produce("none", name, spread(SENT, LATER)).await?);
    let one = client.join(name, name).await?;
    let mut records = vec![];
    let deadline = Instant::now() + PATIENCE;
    while records.len() < LATER {
        assert!(Instant::now() < deadline, "waited for the records after the restart");
        records.extend(one.next().await?);
    }
    one.commit().await?;
    one.leave().await?;
    let (read, committed) = (by_partition(places(&records)), client.committed(name, name).await?);
    tell("resumed", json!({"before": before, "produced": produced, "read": read, "committed": committed}));
    Ok(())
}

/// Send all the time while the broker is killed: what of it is lost, and what is there twice.
async fn through(client: &Client, name: &str) -> Outcome<()> {
    let topic = format!("{name}-through");
    client.create(&topic, 1, &[]).await?;
    let batch = |from: usize| (from..from + 10).map(|number| One::of(0, number.to_string().into_bytes())).collect();
    let mut sent = 0;
    while sent < 100 {
        client.produce("none", &topic, batch(sent)).await?;
        sent += 10;
    }
    let asked = tokio::spawn(ask("kill"));
    while !asked.is_finished() {
        client.produce("none", &topic, batch(sent)).await?;
        sent += 10;
    }
    asked.await??;
    for _ in 0..10 {
        client.produce("none", &topic, batch(sent)).await?;
        sent += 10;
    }
    let end = client.end(&topic).await?;
    let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
    let mut ordered = true;
    for one in client.read(&topic, end as usize).await? {
        let number: usize = text(&one.value).unwrap_or_default().parse()?;
        *seen.entry(number).or_default() += 1;
        ordered &= number as i64 == one.offset;
    }
    let lost = (0..sent).filter(|number| !seen.contains_key(number)).count();
    let twice = seen.values().filter(|times| **times > 1).count();
    tell("through", json!({"lost": lost, "twice": twice, "ordered": ordered}));
    Ok(())
}

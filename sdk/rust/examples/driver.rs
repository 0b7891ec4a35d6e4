//! The driver for the conformance kit: it translates lines of JSON into calls of this crate.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rafka::proof::{Consistency, Head, Keys, ProofError, Receipt};
use rafka::{Append, Appended, Client, Code, Config, Delivery, Error, Header, Member, NewRecord, Partition};
use rafka::{Position, Record, Result, Sasl, Search, Settlement, ShareMember, Start, Subscription, Tls};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut driver = Driver::default();
    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await.unwrap() {
        let request = serde_json::from_str(&line.unwrap()).unwrap();
        println!("{}", driver.serve(&request).await.unwrap_or_else(failure));
    }
}

enum Reader {
    Subscription(Subscription),
    Member(Member),
    Share(ShareMember, HashMap<String, Delivery>),
}

#[derive(Default)]
struct Driver {
    clients: HashMap<String, Client>,
    readers: HashMap<String, Reader>,
}

impl Driver {
    async fn serve(&mut self, request: &Value) -> Result<Value> {
        let client = || &self.clients[text(&request["client"])];
        let reader = request["reader"].as_str().unwrap_or_default().to_owned();
        match text(&request["op"]) {
            "connect" => _ = self.clients.insert(text(&request["client"]).into(), connect(request).await?),
            "append" => return append(client(), request).await,
            "fetch" => {
                let (from, limit) = (parsed::<Position>(&request["from"]), number(&request["limit"]) as usize);
                let fetched = client().fetch(&partition(request), from, limit).await?;
                return Ok(json!({"records": fetched.records.iter().map(received).collect::<Value>()}));
            }
            "search" => return search(client(), request).await,
            "subscribe" => {
                let from = if request["from"] == "*" { Start::End } else { Start::At(parsed(&request["from"])) };
                self.readers.insert(reader, Reader::Subscription(client().subscribe(&partition(request), from).await?));
            }
            "join" => {
                let (group, topics) = (text(&request["group"]), list(&request["topics"]).map(text));
                let member = match request["share"] == true {
                    true => Reader::Share(client().join_share(group, topics), HashMap::new()),
                    false => Reader::Member(client().join(group, topics)),
                };
                self.readers.insert(reader, member);
            }
            "take" => return Ok(self.readers.get_mut(&reader).unwrap().take(request).await),
            "store" | "settle" => self.readers.get_mut(&reader).unwrap().acknowledge(request).await?,
            "close" if reader.is_empty() => self.clients.remove(text(&request["client"])).unwrap().close().await,
            "close" => match self.readers.remove(&reader) {
                Some(Reader::Subscription(subscription)) => subscription.close().await,
                Some(Reader::Member(member)) => member.close().await,
                Some(Reader::Share(member, _)) => member.close().await,
                None => {}
            },
            "hash" => {
                let record = record(&request["record"]);
                return Ok(
                    json!({"hash": record.hash(parsed(&request["offset"]), record.timestamp.unwrap()).to_string()}),
                );
            }
            "partition" => {
                let (key, partitions) = (bytes(&request["key"]).unwrap(), number(&request["partitions"]) as u32);
                return Ok(json!({"partition": rafka::partition_of(&key, partitions)}));
            }
            "verify" => return Ok(json!({"valid": verify(request).is_ok()})),
            other => panic!("unknown operation {other}"),
        }
        Ok(json!({}))
    }
}

impl Reader {
    async fn take(&mut self, request: &Value) -> Value {
        let deadline = Instant::now() + Duration::from_millis(number(&request["wait"]));
        let (mut reply, mut records) = (json!({}), Vec::new());
        while (records.len() as u64) < number(&request["count"]) && reply["error"].is_null() {
            match timeout_at(deadline, self.next()).await {
                Ok(Ok(record)) => records.push(record),
                Ok(Err(error)) => reply = failure(error),
                Err(_) => break,
            }
        }
        reply["records"] = records.into();
        reply
    }

    async fn next(&mut self) -> Result<Value> {
        match self {
            Reader::Subscription(subscription) => Ok(received(&subscription.next().await?)),
            Reader::Member(member) => Ok(received(&member.next().await?)),
            Reader::Share(member, taken) => {
                let delivery = member.next().await?;
                let mut record = received(&delivery.record);
                record["deliveries"] = delivery.deliveries.into();
                taken.insert(delivery.record.hash.to_string(), delivery);
                Ok(record)
            }
        }
    }

    async fn acknowledge(&mut self, request: &Value) -> Result<()> {
        match self {
            Reader::Subscription(_) => panic!("a subscription belongs to no group"),
            Reader::Member(member) => member.store().await,
            Reader::Share(member, taken) => {
                let how = match text(&request["action"]) {
                    "ack" => Settlement::Accept,
                    "nack" => Settlement::Release,
                    "reject" => Settlement::Reject,
                    _ => Settlement::Extend,
                };
                member.settle(how, list(&request["hashes"]).map(|hash| &taken[text(hash)])).await
            }
        }
    }
}

async fn connect(request: &Value) -> Result<Client> {
    let timeout = Duration::from_millis(number(&request["timeout"]));
    let mut config =
        Config::new(list(&request["servers"]).map(text)).timeout(timeout).compress(request["compress"] == true);
    if let Some(pem) = request["ca"].as_str() {
        config = config.tls(Tls::from_pem(pem)?);
    }
    if request["keys"].is_array() {
        config = config.trusted_keys(list(&request["keys"]).map(parsed).collect());
    }
    let field = |name: &str| request["sasl"][name].as_str().unwrap_or_default().to_owned();
    let (user, password, token) = (field("user"), field("password"), field("token"));
    config = match field("mechanism").as_str() {
        "PLAIN" => config.sasl(Sasl::plain(user, password)),
        "SCRAM-SHA-256" => config.sasl(Sasl::scram_sha_256(user, password)),
        "SCRAM-SHA-512" => config.sasl(Sasl::scram_sha_512(user, password)),
        "OAUTHBEARER" => config.sasl(Sasl::oauth_bearer(move || std::future::ready(Ok::<_, Error>(token.clone())))),
        _ => config,
    };
    config.connect().await
}

async fn append(client: &Client, request: &Value) -> Result<Value> {
    let topic = if request["partition"].is_null() { Some(client.topic(text(&request["topic"])).await?) } else { None };
    let calls = list(&request["batches"]).map(|batch| {
        let mut append = Append::new(list(batch).map(record));
        if request["at"].is_string() {
            append = append.at(parsed::<Position>(&request["at"]));
        }
        if request["receipt"] == true {
            append = append.with_receipt();
        }
        let by_key = topic.as_ref().map(|topic| topic.partition_for(bytes(&batch[0]["key"]).as_deref()));
        client.append(&by_key.unwrap_or_else(|| partition(request)), append)
    });
    let mut results = Vec::new();
    for call in calls.collect::<Vec<_>>() {
        results.push(call.await.map_or_else(failure, appended));
    }
    Ok(json!({"results": results}))
}

async fn search(client: &Client, request: &Value) -> Result<Value> {
    let mut search = Search::new().from(parsed(&request["from"])).limit(number(&request["limit"]) as usize);
    if let Some(key) = bytes(&request["key"]) {
        search = search.key(key);
    }
    if let Some(time) = request["since"].as_i64() {
        search = search.since(time);
    }
    if let Some(time) = request["before"].as_i64() {
        search = search.before(time);
    }
    let offsets = client.search(&partition(request), search).await?;
    Ok(json!({"offsets": offsets.iter().map(u64::to_string).collect::<Value>()}))
}

fn verify(request: &Value) -> std::result::Result<(), ProofError> {
    let keys = list(&request["keys"]).map(|key| text(key).parse()).collect::<std::result::Result<Keys, _>>()?;
    let document = request["document"].to_string();
    match request["document"]["type"].as_str() {
        Some("head") => document.parse::<Head>()?.verify(&keys),
        Some("receipt") => document.parse::<Receipt>()?.verify(&keys),
        _ => document.parse::<Consistency>()?.verify(&request["earlier"].to_string().parse()?, &keys),
    }
}

fn failure(error: Error) -> Value {
    let code = match &error {
        Error::MaybeStored(cause) => {
            let mut reply = failure(*cause.clone());
            reply["maybe_stored"] = true.into();
            return reply;
        }
        Error::Refused { code: Code::Bad, .. } | Error::Protocol(_) => "PROTOCOL",
        Error::Refused { code, .. } => code.name(),
        Error::Authentication(_) => "AUTHENTICATIONFAILED",
        Error::HashMismatch { .. } | Error::Proof(_) => "INTEGRITY",
        Error::Unproven { .. } => "UNPROVEN",
        Error::Deleted { .. } => "DELETED",
        Error::InvalidInput(_) => "INVALID",
        _ => "UNAVAILABLE",
    };
    json!({"error": code, "message": error.to_string()})
}

fn appended(Appended { partition, first, last, timestamp, hash, receipt, .. }: Appended) -> Value {
    let mut result = json!({
        "partition": partition.index, "first": first.to_string(), "last": last.to_string(),
        "time": timestamp, "hash": hash.to_string(),
    });
    if let Some(receipt) = receipt {
        result["receipt"] = receipt.to_string().parse().unwrap();
    }
    result
}

fn received(record: &Record) -> Value {
    let encoded = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
    let headers = record.headers.iter().map(|one| json!([String::from_utf8_lossy(&one.name), encoded(&one.value)]));
    json!({
        "topic": record.partition.topic, "partition": record.partition.index, "offset": record.offset.to_string(),
        "time": record.timestamp, "hash": record.hash.to_string(),
        "key": encoded(&record.key), "value": encoded(&record.value), "headers": headers.collect::<Value>(),
    })
}

fn record(json: &Value) -> NewRecord {
    let headers = list(&json["headers"]).map(|pair| Header { name: text(&pair[0]).into(), value: bytes(&pair[1]) });
    let (key, value) = (bytes(&json["key"]), bytes(&json["value"]));
    NewRecord { key, value, headers: headers.collect(), timestamp: json["time"].as_i64() }
}

fn partition(request: &Value) -> Partition {
    Partition::new(text(&request["topic"]), number(&request["partition"]) as u32)
}

fn bytes(json: &Value) -> Option<Vec<u8>> {
    json.as_str().map(|text| BASE64_STANDARD.decode(text).unwrap())
}

fn text(json: &Value) -> &str {
    json.as_str().unwrap()
}

fn parsed<T: FromStr<Err: std::fmt::Debug>>(json: &Value) -> T {
    text(json).parse().unwrap()
}

fn number(json: &Value) -> u64 {
    json.as_u64().unwrap()
}

fn list(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

//! What the conformance kit leaves out. `RAFKA_NATIVE` names a broker whose topic `proven` has receipts.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rafka::proof::{Keys, ProofError, PublicKey, Receipt};
use rafka::{Append, Client, Code, Config, Error, NewRecord, Partition, Settlement};

fn config() -> Config {
    Config::new([std::env::var("RAFKA_NATIVE").expect("RAFKA_NATIVE names a broker")]).client_id("the tests")
}

async fn new_topic(name: &str, partitions: u32) -> (Client, Partition) {
    let client = config().connect().await.unwrap();
    let topic = format!("{name}-{}", SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos());
    client.create_topic(&topic, partitions).await.unwrap();
    (client, Partition::new(topic, 0))
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn a_record_is_proved_and_a_tree_only_grows() {
    let (client, log) = (config().connect().await.unwrap(), Partition::new("proven", 0));
    let records = Append::new(["a", "b", "c"].map(|value| NewRecord::new(value).header("h", value)));
    let earlier = client.append(&log, records.with_receipt()).await.unwrap().receipt.unwrap();
    client.append(&log, NewRecord::new("d")).await.unwrap();

    let receipt: Receipt = client.prove(&log, earlier.offset() - 1).await.unwrap().to_string().parse().unwrap();
    assert_eq!(receipt.record().unwrap().value.as_deref(), Some(&b"b"[..]));
    assert_eq!(receipt.verify(&client.keys().await.unwrap()), Ok(()));
    let later = client.consist(earlier.head()).await.unwrap();
    assert_eq!(
        (later.head().offsets(), later.head().root()),
        (0..earlier.offset() + 2, client.head(&log).await.unwrap().root())
    );

    let wary = config().trusted_keys(Keys::from_iter([PublicKey([1; 32])])).connect().await.unwrap();
    assert!(matches!(wary.prove(&log, 1).await, Err(Error::Proof(ProofError::Untrusted(_)))));
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn one_racer_wins_and_the_other_learns_the_end() {
    let (client, log) = new_topic("race", 1).await;
    let [won, lost] = ["a", "b"].map(|value| client.append(&log, Append::from(NewRecord::new(value)).at(0)));
    assert_eq!(won.await.unwrap().first, 0);
    assert_eq!(lost.await.unwrap_err().code(), Some(&Code::Conflict { end: 1 }));
    assert_eq!(client.offsets(&log).await, Ok(0..1));
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn what_is_too_large_or_nowhere_is_refused_and_the_rest_goes_on() {
    let (client, log) = new_topic("limits", 1).await;
    let crowded = NewRecord::new("v").key("k").header("h", "1");
    let refusals = [
        client.append(&log, vec![NewRecord::default(); 1001]),
        client.append(&log, vec![crowded.clone(); 909]),
        client.append(&log, NewRecord::new(vec![0; 2 << 20])),
        client.append(&Partition::new(&log.topic, 7), crowded.clone()),
    ];
    let fits = client.append(&log, vec![crowded; 908]);
    for (refusal, code) in refusals.into_iter().zip([Code::Limit, Code::Limit, Code::TooBig, Code::Nonexistent]) {
        assert_eq!(refusal.await.unwrap_err().code(), Some(&code));
    }
    assert_eq!(fits.await.unwrap().last, 907);
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn close_stores_what_is_under_way_and_leaves_no_task() {
    let (client, log) = new_topic("closing", 2).await;
    let topic = client.topic(&log.topic).await.unwrap();
    topic.append(NewRecord::new("first")).await.unwrap();
    let mut member = client.join(&log.topic, [&log.topic]);
    member.next().await.unwrap();
    assert_eq!(member.partitions().len(), 2);
    let mut subscription = client.subscribe(&log, rafka::Start::End).await.unwrap();
    let appends: Vec<_> = (0..20).map(|_| topic.append(NewRecord::new("more"))).collect();

    client.close().await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    for append in appends {
        append.await.unwrap();
    }
    while subscription.next().await.is_ok() {}
    assert_eq!(subscription.next().await, Err(Error::Closed));
    assert_eq!(topic.append(NewRecord::new("late")).await, Err(Error::Closed));
    assert_eq!(client.fetch(&log, 0, 1).await, Err(Error::Closed));
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn dropping_everything_leaves_no_task() {
    let (client, log) = new_topic("dropping", 1).await;
    client.append(&log, NewRecord::new("one")).await.unwrap();
    let mut member = client.join(&log.topic, [&log.topic]);
    member.next().await.unwrap();
    drop((client.subscribe(&log, 0).await.unwrap(), member, client));

    let metrics = tokio::runtime::Handle::current().metrics();
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    assert_eq!(metrics.num_alive_tasks(), 0);
}

#[tokio::test]
#[ignore = "needs a broker"]
async fn every_reader_works_in_a_task_of_its_own() {
    let (client, log) = new_topic("spawned", 1).await;
    let work = tokio::spawn(async move {
        let appends: Vec<_> = (0..10).map(|_| client.append(&log, vec![NewRecord::new("x"); 500])).collect();
        let (mut subscription, mut member) = (client.subscribe(&log, 0).await?, client.join(&log.topic, [&log.topic]));
        for offset in 0..5000 {
            assert_eq!((subscription.next().await?.offset, member.next().await?.offset), (offset, offset));
        }
        for append in appends {
            append.await?;
        }
        assert_eq!(client.fetch(&log, 0, usize::MAX).await?.next, subscription.position());
        member.store().await?;
        let mut worker = client.join_share(&format!("share-{}", log.topic), [&log.topic]);
        // A share group begins at the end, wherever that is when it first reads.
        let delivery = loop {
            client.topic(&log.topic).await?.append(NewRecord::new("y")).await?;
            if let Ok(delivery) = tokio::time::timeout(Duration::from_millis(100), worker.next()).await {
                break delivery?;
            }
        };
        worker.settle(Settlement::Accept, [&delivery]).await?;
        tokio::join!(subscription.close(), member.close(), worker.close());
        client.close().await;
        Ok::<_, Error>(())
    });
    assert_eq!(work.await.unwrap(), Ok(()));
}

//! Appends a record, and reads it back.

use rafka::{Client, NewRecord, Partition};

#[tokio::main(flavor = "current_thread")]
async fn main() -> rafka::Result<()> {
    let server = std::env::args().nth(1).unwrap_or("127.0.0.1:7993".into());
    let client = Client::connect(&server).await?;
    client.create_topic("orders", 1).await?;

    let orders = Partition::new("orders", 0);
    let appended = client.append(&orders, NewRecord::new("two teas").key("ada")).await?;
    println!("stored at {}", appended.first);

    let mut subscription = client.subscribe(&orders, 0).await?;
    let record = subscription.next().await?;
    assert_eq!(record.hash, appended.hash);
    println!("read {}", String::from_utf8_lossy(&record.value.unwrap_or_default()));

    client.close().await;
    Ok(())
}

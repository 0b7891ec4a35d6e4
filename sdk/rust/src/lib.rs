//! A client of Rafka's native protocol, on tokio.
//!
//! A [`Client`] appends records exactly once, and reads them with [`fetch`](Client::fetch), in a [`Subscription`], as
//! the [`Member`] of a consumer group, or as a [`ShareMember`]. It checks the hash of everything that it writes or
//! reads. [`Config`] adds TLS and a login, and [`proof`] verifies receipts without a broker.
//!
//! ```no_run
//! use rafka::{Client, NewRecord, Partition};
//!
//! # async fn example() -> rafka::Result<()> {
//! let client = Client::connect("127.0.0.1:7993").await?;
//! let orders = Partition::new("orders", 0);
//! let appended = client.append(&orders, NewRecord::new("two teas")).await?;
//! let record = client.subscribe(&orders, appended.first).await?.next().await?;
//! client.close().await;
//! # Ok(()) }
//! ```

mod append;
mod client;
mod config;
mod error;
mod net;
pub mod proof;
mod read;
mod record;

pub use append::{Append, Appended, Appending};
pub use client::{Client, Topic};
pub use config::{Config, Tls};
pub use error::{Code, Error, Result};
pub use net::sasl::Sasl;
pub use read::fetch::Fetched;
pub use read::group::Member;
pub use read::search::Search;
pub use read::share::{Delivery, Settlement, ShareMember};
pub use read::subscription::{Start, Subscription};
pub use record::{Hash, Header, NewRecord, Partition, Position, Record, partition_of};
/// The version of rustls whose `ClientConfig` converts into [`Tls`].
pub use tokio_rustls::rustls;

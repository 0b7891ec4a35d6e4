#![doc = include_str!("../README.md")]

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
pub use read::share::{Delivery, Settlement, ShareMember};
pub use read::subscription::{Start, Subscription};
pub use record::{Hash, Header, NewRecord, Partition, Position, Record, partition_of};
/// The version of rustls whose `ClientConfig` converts into [`Tls`].
pub use tokio_rustls::rustls;

//! The settings of a client.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use crate::proof::Keys;
use crate::{Client, Error, Result, Sasl};

/// How to reach a cluster.
///
/// ```no_run
/// # async fn example() -> rafka::Result<()> {
/// use rafka::{Config, Sasl, Tls};
///
/// let client = Config::new(["one.example:7993", "two.example:7993"])
///     .tls(Tls::system_roots()?)
///     .sasl(Sasl::scram_sha_512("ada", "password"))
///     .connect()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Config {
    pub(crate) servers: Vec<String>,
    pub(crate) tls: Option<Tls>,
    pub(crate) sasl: Option<Sasl>,
    pub(crate) client_id: Option<String>,
    pub(crate) keys: Option<Keys>,
    pub(crate) timeout: Duration,
    pub(crate) compress: bool,
}

impl Config {
    /// Names native listeners as `host:port`. One that answers is enough: the client learns of the others.
    pub fn new(servers: impl IntoIterator<Item = impl Into<String>>) -> Config {
        let servers = servers.into_iter().map(Into::into).collect();
        let timeout = Duration::from_secs(30);
        Config { servers, tls: None, sasl: None, client_id: None, keys: None, timeout, compress: false }
    }

    /// Speaks TLS, and checks each broker's certificate and host name.
    pub fn tls(self, tls: Tls) -> Config {
        Config { tls: Some(tls), ..self }
    }

    /// Logs in on every connection.
    pub fn sasl(self, sasl: Sasl) -> Config {
        Config { sasl: Some(sasl), ..self }
    }

    /// Sets the name that brokers use for quotas and log output.
    pub fn client_id(self, name: impl Into<String>) -> Config {
        Config { client_id: Some(name.into()), ..self }
    }

    /// Deflates both directions of each connection.
    pub fn compress(self, compress: bool) -> Config {
        Config { compress, ..self }
    }

    /// Accepts only proofs that are signed with these keys. Without them, those that the cluster names are trusted.
    pub fn trusted_keys(self, keys: Keys) -> Config {
        Config { keys: Some(keys), ..self }
    }

    /// Limits each call with all its retries: 30 seconds by default, and at most a year.
    ///
    /// A connection that owes an answer and is silent for half of this time is replaced.
    pub fn timeout(self, timeout: Duration) -> Config {
        Config { timeout: timeout.min(Duration::from_secs(365 * 86_400)), ..self }
    }

    /// Connects to one of the servers, and logs in.
    pub async fn connect(self) -> Result<Client> {
        let is_address = |text: &str| text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if self.servers.is_empty() || !self.servers.iter().all(|server| is_address(server)) {
            return Err(Error::InvalidInput(format!("name each server as host:port, not {:?}", self.servers)));
        }
        Client::open(self).await
    }
}

/// The authorities that a client trusts. For client certificates, convert a [`ClientConfig`] of your own.
#[derive(Debug, Clone)]
pub struct Tls(pub(crate) Arc<ClientConfig>);

impl Tls {
    /// Trusts the authorities of the operating system.
    pub fn system_roots() -> Result<Tls> {
        Tls::trusting(rustls_native_certs::load_native_certs().certs)
    }

    /// Trusts only the certificates in this PEM text.
    pub fn from_pem(pem: impl AsRef<[u8]>) -> Result<Tls> {
        let pem = pem.as_ref().strip_prefix(b"\xef\xbb\xbf").unwrap_or(pem.as_ref());
        let certificates: std::result::Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
        Tls::trusting(certificates.map_err(|error| Error::Tls(format!("the certificates are not PEM: {error}")))?)
    }

    fn trusting(certificates: Vec<CertificateDer<'static>>) -> Result<Tls> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        if roots.is_empty() {
            return Err(Error::Tls("no certificate of an authority was found".into()));
        }
        #[allow(deprecated, reason = "ring has no post-quantum key exchange; a caller's own ClientConfig may")]
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| Error::Tls(error.to_string()))?;
        Ok(builder.with_root_certificates(roots).with_no_client_auth().into())
    }
}

impl From<ClientConfig> for Tls {
    fn from(config: ClientConfig) -> Tls {
        Tls(Arc::new(config))
    }
}

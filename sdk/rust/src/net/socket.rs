//! The task behind a connection: it reads, writes, logs in, and notices a broker that has fallen silent.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::command::Command;
use super::connection::{Event, Kind, Session};
use super::deflate::{Input, Output};
use super::response::{Reader, Response};
use crate::{Code, Config, Error, Result, Sasl};

/// A group's coordinator wants to hear from a member every 10 seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

type Incoming = Input<ReadHalf<Box<dyn Stream>>>;

pub struct Socket {
    reader: Reader<BufReader<Incoming>>,
    writer: Writer,
    patience: Duration,
}

impl Socket {
    /// Connects, and reads the greeting.
    pub async fn open(address: &str, config: &Config) -> Result<Socket> {
        let (input, output) = tokio::io::split(dial(address, config).await?);
        let mut reader = Reader::new(BufReader::with_capacity(1 << 16, Input::new(input)));
        let mut offered = match reader.next().await? {
            Response::Greeting { capabilities } => capabilities,
            Response::Bye(why) => return Err(Error::Disconnected(why)),
            _ => return Err(Error::protocol("it did not greet")),
        };
        let offered: Vec<_> = (0..offered.len()).filter_map(|_| Some(offered.text().ok()?.to_uppercase())).collect();
        if !offered.iter().any(|capability| capability == "RAFKA1") {
            return Err(Error::protocol("it does not offer RAFKA1"));
        }
        let mechanisms: Vec<_> = offered.iter().filter_map(|capability| capability.strip_prefix("AUTH=")).collect();
        match &config.sasl {
            Some(sasl) if !mechanisms.contains(&sasl.name()) => {
                Err(Error::Authentication(format!("{address} does not offer {sasl:?}, but {mechanisms:?}")))
            }
            None if !mechanisms.is_empty() => {
                Err(Error::refused(Code::Login, format!("{address} needs a login by one of {mechanisms:?}")))
            }
            sasl => {
                let output = Output::new(BufWriter::with_capacity(1 << 16, output));
                let compresses = config.compress && offered.iter().any(|capability| capability == "COMPRESS=DEFLATE");
                let writer = Writer { output, sasl: sasl.clone(), compresses };
                Ok(Socket { reader, writer, patience: config.timeout / 2 })
            }
        }
    }

    /// Serves a session until it fails. `ready` is told of the first login.
    pub async fn serve(
        self,
        session: Arc<Session>,
        lines: mpsc::UnboundedReceiver<Vec<u8>>,
        ready: oneshot::Sender<()>,
    ) {
        let Socket { mut reader, writer, patience } = self;
        let pulse = reader.pulse.clone();
        let reading = async {
            loop {
                let response = reader.next().await?;
                if session.is_compressed_after(&response) {
                    let ahead = reader.input.buffer().to_vec();
                    reader.input.consume(ahead.len());
                    reader.input.get_mut().inflate(ahead);
                }
                session.receive(response)?;
                tokio::task::coop::consume_budget().await;
            }
        };
        // This outlives the report of a failure, so whoever waits for it then finds the reason.
        let mut ready = Some(ready);
        let Err(error): Result<Infallible> = tokio::select! {
            failed = reading => failed,
            failed = writer.run(&session, lines, &mut ready) => failed,
            failed = watch(&session, &pulse, patience) => failed,
        };
        session.fail(error);
    }
}

async fn dial(address: &str, config: &Config) -> Result<Box<dyn Stream>> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    let Some(tls) = &config.tls else { return Ok(Box::new(tcp)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(|error| Error::Tls(format!("{host}: {error}")))?;
    match TlsConnector::from(tls.0.clone()).connect(name, tcp).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Err(Error::Tls(format!("{address}: {error}"))),
        Err(error) => Err(error.into()),
    }
}

async fn watch(session: &Session, pulse: &AtomicBool, patience: Duration) -> Result<Infallible> {
    let interval = KEEP_ALIVE.min(patience);
    let mut probed = Instant::now();
    loop {
        sleep(interval / 4).await;
        if pulse.swap(false, Ordering::Relaxed) {
            session.hear();
        }
        if session.silence() > patience {
            return Err(Error::Disconnected(format!("the broker has not answered for {patience:?}")));
        }
        if probed.elapsed() >= interval {
            probed = Instant::now();
            session.post(&Command::new("NOOP"));
        }
    }
}

struct Writer {
    output: Output<BufWriter<WriteHalf<Box<dyn Stream>>>>,
    sasl: Option<Sasl>,
    compresses: bool,
}

impl Writer {
    /// Writes the session's lines. They wait during a login, where the broker would take one for an answer.
    async fn run(
        mut self,
        session: &Session,
        mut lines: mpsc::UnboundedReceiver<Vec<u8>>,
        ready: &mut Option<oneshot::Sender<()>>,
    ) -> Result<Infallible> {
        let mut renewal = self.log_in(session).await?;
        if self.compresses {
            self.compress(session).await?;
        }
        _ = ready.take().map(|ready| ready.send(()));
        loop {
            tokio::select! {
                () = sleep_until(renewal.unwrap_or_else(Instant::now)), if renewal.is_some() => {
                    renewal = self.log_in(session).await?;
                }
                line = lines.recv() => {
                    self.output.write(&line.ok_or(Error::Closed)?).await?;
                    if lines.is_empty() {
                        self.output.flush().await?;
                    }
                }
            }
        }
    }

    /// Returns the time of the next login, if the session has a lifetime.
    async fn log_in(&mut self, session: &Session) -> Result<Option<Instant>> {
        let Some(sasl) = self.sasl.clone() else { return Ok(None) };
        let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| Error::protocol("SASL is not base64"));
        let (first, mut exchange) = sasl.begin().await?;
        let (tag, mut events) = session.register(Kind::Login);
        let began = Instant::now();
        self.write(&Command::new("AUTHENTICATE").word(sasl.name()).word(BASE64_STANDARD.encode(first)).line(tag))
            .await?;
        let mut last = Vec::new();
        let mut code = loop {
            match events.recv().await.ok_or(Error::Closed)? {
                Event::Challenge(challenge) => {
                    let answer = BASE64_STANDARD.encode(exchange.answer(&decode(&challenge)?)?);
                    self.write(format!("{answer}\r\n").as_bytes()).await?;
                }
                Event::Data(mut data) if data.name == "SASL" => {
                    last = decode(data.items.text()?.trim_start_matches('='))?
                }
                Event::Data(_) => {}
                Event::Done(code) => break code?,
            }
        };
        exchange.finish(&last)?;
        let lifetime = if code.len() == 0 { 0 } else { code.after("LIFETIME")?.offset()? };
        let wait = Duration::from_millis((lifetime / 2).clamp(10, u32::MAX.into()));
        Ok((lifetime > 0).then(|| began + wait))
    }

    /// After a refusal the connection stays as it is.
    async fn compress(&mut self, session: &Session) -> Result<()> {
        let (tag, mut events) = session.register(Kind::Compress);
        self.write(&Command::new("COMPRESS").word("DEFLATE").line(tag)).await?;
        while let Some(event) = events.recv().await {
            if let Event::Done(Ok(_)) = event {
                self.output.deflate();
            }
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.output.write(bytes).await?;
        Ok(self.output.flush().await?)
    }
}

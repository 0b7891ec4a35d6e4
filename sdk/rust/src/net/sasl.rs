//! The client's side of PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).

use std::fmt;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use crate::{Error, Result};

/// Kafka's limits for a credential. Fewer make the proof easier to crack; more would let a broker stall the client.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16384;

type Tokens = dyn Fn() -> Pin<Box<dyn Future<Output = Result<String>> + Send>> + Send + Sync;

/// A way to log in. The client logs in again by itself before a session's lifetime ends.
#[derive(Clone)]
pub struct Sasl(Mechanism);

#[derive(Clone)]
enum Mechanism {
    Plain { user: String, password: String },
    Scram { user: String, password: String, hash: &'static ScramHash },
    Bearer(Arc<Tokens>),
}

struct ScramHash {
    name: &'static str,
    hmac: hmac::Algorithm,
    pbkdf2: pbkdf2::Algorithm,
}

static SHA_256: ScramHash =
    ScramHash { name: "SCRAM-SHA-256", hmac: hmac::HMAC_SHA256, pbkdf2: pbkdf2::PBKDF2_HMAC_SHA256 };
static SHA_512: ScramHash =
    ScramHash { name: "SCRAM-SHA-512", hmac: hmac::HMAC_SHA512, pbkdf2: pbkdf2::PBKDF2_HMAC_SHA512 };

impl Sasl {
    /// PLAIN, which sends the password itself: use it with TLS.
    pub fn plain(user: impl Into<String>, password: impl Into<String>) -> Sasl {
        Sasl(Mechanism::Plain { user: user.into(), password: password.into() })
    }

    /// SCRAM-SHA-256, in which the broker proves that it knows the credential, too.
    pub fn scram_sha_256(user: impl Into<String>, password: impl Into<String>) -> Sasl {
        Sasl(Mechanism::Scram { user: user.into(), password: password.into(), hash: &SHA_256 })
    }

    /// SCRAM-SHA-512, in which the broker proves that it knows the credential, too.
    pub fn scram_sha_512(user: impl Into<String>, password: impl Into<String>) -> Sasl {
        Sasl(Mechanism::Scram { user: user.into(), password: password.into(), hash: &SHA_512 })
    }

    /// OAUTHBEARER. `token` is called for every login, and returns one that has not expired.
    pub fn oauth_bearer<F, E>(token: impl Fn() -> F + Send + Sync + 'static) -> Sasl
    where
        F: Future<Output = std::result::Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        Sasl(Mechanism::Bearer(Arc::new(move || {
            let token = token();
            Box::pin(async { token.await.map_err(|error| Error::Authentication(format!("no token: {error}"))) })
        })))
    }

    pub(crate) fn name(&self) -> &'static str {
        match &self.0 {
            Mechanism::Plain { .. } => "PLAIN",
            Mechanism::Scram { hash, .. } => hash.name,
            Mechanism::Bearer(_) => "OAUTHBEARER",
        }
    }

    /// Returns the first message of a login, and the state of the rest.
    pub(crate) async fn begin(&self) -> Result<(String, Exchange)> {
        Ok(match &self.0 {
            Mechanism::Plain { user, password } => (format!("\0{user}\0{password}"), Exchange(Step::Sent)),
            Mechanism::Bearer(token) => {
                (format!("n,,\x01auth=Bearer {}\x01\x01", token().await?), Exchange(Step::Token))
            }
            Mechanism::Scram { user, password, hash } => {
                let mut nonce = [0; 24];
                SystemRandom::new().fill(&mut nonce).map_err(|_| failed("the system gives no random numbers"))?;
                Scram::begin(hash, user, password, BASE64_STANDARD.encode(nonce))
            }
        })
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

fn failed(why: &str) -> Error {
    Error::Authentication(why.into())
}

/// A login in progress.
pub(crate) struct Exchange(Step);

enum Step {
    Sent,
    Token,
    ScramFirst(Scram),
    ScramFinal { server_key: Box<hmac::Key>, transcript: String },
}

impl Exchange {
    pub fn answer(&mut self, challenge: &[u8]) -> Result<String> {
        match std::mem::replace(&mut self.0, Step::Sent) {
            // The challenge describes an error, and this answer asks for the verdict.
            Step::Token => Ok("\x01".into()),
            Step::ScramFirst(scram) => {
                let (answer, step) = scram.prove(challenge)?;
                self.0 = step;
                Ok(answer)
            }
            _ => Err(failed("the broker sent a challenge that the mechanism does not have")),
        }
    }

    /// Checks the mechanism's last message, after the broker has accepted the login.
    pub fn finish(self, last: &[u8]) -> Result<()> {
        let proven = match self.0 {
            Step::Sent | Step::Token => true,
            Step::ScramFirst(_) => false,
            Step::ScramFinal { server_key, transcript } => attribute(&String::from_utf8_lossy(last), "v=")
                .and_then(|signature| BASE64_STANDARD.decode(signature).ok())
                .is_some_and(|signature| hmac::verify(&server_key, transcript.as_bytes(), &signature).is_ok()),
        };
        proven.then_some(()).ok_or_else(|| failed("the broker did not prove that it knows the credential"))
    }
}

fn attribute<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    message.split(',').find_map(|part| part.strip_prefix(prefix))
}

struct Scram {
    hash: &'static ScramHash,
    /// As in Kafka, its UTF-8 without SASLprep.
    password: String,
    nonce: String,
    first: String,
}

impl Scram {
    fn begin(hash: &'static ScramHash, user: &str, password: &str, nonce: String) -> (String, Exchange) {
        let first = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        (format!("n,,{first}"), Exchange(Step::ScramFirst(Scram { hash, password: password.into(), nonce, first })))
    }

    fn prove(self, challenge: &[u8]) -> Result<(String, Step)> {
        let challenge = String::from_utf8_lossy(challenge);
        let nonce = attribute(&challenge, "r=")
            .filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce))
            .ok_or_else(|| failed("the broker's nonce does not extend the client's"))?;
        let salt = attribute(&challenge, "s=")
            .and_then(|salt| BASE64_STANDARD.decode(salt).ok())
            .ok_or_else(|| failed("the broker sent no salt"))?;
        let iterations = attribute(&challenge, "i=")
            .and_then(|count| count.parse::<NonZeroU32>().ok())
            .filter(|count| ITERATIONS.contains(&count.get()))
            .ok_or_else(|| failed("the broker's number of iterations is not between 4096 and 16384"))?;

        let algorithm = self.hash.hmac.digest_algorithm();
        let key = |bytes: &[u8]| hmac::Key::new(self.hash.hmac, bytes);
        let mut salted = vec![0; algorithm.output_len()];
        pbkdf2::derive(self.hash.pbkdf2, iterations, &salt, self.password.as_bytes(), &mut salted);
        let client_key = hmac::sign(&key(&salted), b"Client Key");
        let server_key = Box::new(key(hmac::sign(&key(&salted), b"Server Key").as_ref()));

        let transcript = format!("{},{challenge},c=biws,r={nonce}", self.first);
        let signature =
            hmac::sign(&key(digest::digest(algorithm, client_key.as_ref()).as_ref()), transcript.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        Ok((
            format!("c=biws,r={nonce},p={}", BASE64_STANDARD.encode(proof)),
            Step::ScramFinal { server_key, transcript },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example of RFC 7677, section 3.
    const CHALLENGE: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    fn exchange() -> Exchange {
        Scram::begin(&SHA_256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO".into()).1
    }

    #[test]
    fn scram_proves_and_is_proved_to() {
        let mut scram = exchange();
        let answer = scram.answer(CHALLENGE.as_bytes()).unwrap();
        assert!(answer.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(scram.finish(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(()));
    }

    #[test]
    fn scram_refuses_a_broker_without_the_credential() {
        assert!(exchange().finish(b"").is_err());
        for last in ["", "v=", "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="] {
            let mut scram = exchange();
            scram.answer(CHALLENGE.as_bytes()).unwrap();
            assert!(scram.finish(last.as_bytes()).is_err());
        }
        for (right, wrong) in [("r=rO", "r=xO"), ("i=4096", "i=1"), ("i=4096", "i=2000000000")] {
            assert!(exchange().answer(CHALLENGE.replace(right, wrong).as_bytes()).is_err());
        }
    }

    #[test]
    fn a_password_is_never_printed() {
        assert_eq!(format!("{:?}", Sasl::plain("ada", "secret")), "PLAIN");
    }
}

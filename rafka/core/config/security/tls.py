"""The settings of TLS. `rafka.tls` reads the stores that they name.

Sources: `SslConfigs` and `BrokerSecurityConfigs` of Kafka 4.4; KIP-651 (PEM).
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.security.listeners import PLAINTEXT, override_name
from rafka.core.config.setting import Check, ConfigType, Setting, entries

TLS_VERSIONS: Final = ("TLSv1.2", "TLSv1.3")
METRICS_PROTOCOL: Final = "metrics.security.protocol"
HANDSHAKE_TIMEOUT: Final = "ssl.handshake.timeout.ms"
HANDSHAKES_MAX: Final = "ssl.max.handshakes"
RELOAD_INTERVAL: Final = "ssl.reload.interval.ms"


def _one_of(*choices: str) -> Check:
    """Return a check that ignores case, as Java does for these names."""
    wrong = f"must be one of: {', '.join(choice or '(empty)' for choice in choices)}"
    return lambda text: None if text.lower() in map(str.lower, choices) else wrong


def _versions(text: str) -> str | None:
    wrong = [name for name in entries(text) if name not in TLS_VERSIONS]
    return f"{wrong[0]} is not supported: only {' and '.join(TLS_VERSIONS)} are" if wrong else None


def _rules(text: str) -> str | None:
    from rafka.core.config.security.principal_rules import parse_rules

    try:
        parse_rules(text)
    except ValueError as error:
        return str(error)
    return None


def _row(name: str, default: str | None, text: str, check: Check | None = None) -> Setting:
    return Setting(name, ConfigType.STRING, default, text, check=check, per_listener=True)


def _secret(name: str, text: str) -> Setting:
    return Setting(name, ConfigType.PASSWORD, None, text, per_listener=True)


_STORE_TYPE: Final = _one_of("PEM", "PKCS12", "JKS")

TLS_CLIENT_ROWS: Final = (
    _row(
        "ssl.keystore.location", None, "A PEM or PKCS#12 file with the private key and its certificate chain."
    ),
    _row("ssl.keystore.type", None, "PEM or PKCS12; the content of the file decides.", _STORE_TYPE),
    _secret("ssl.keystore.password", "The password of a PKCS#12 key store."),
    _secret("ssl.keystore.key", "The private key as PEM text."),
    _secret("ssl.keystore.certificate.chain", "The certificate chain as PEM text."),
    _row("ssl.key.location", None, "A PEM file with the private key, as in librdkafka."),
    _row("ssl.certificate.location", None, "A PEM file with the certificate chain, as in librdkafka."),
    _secret("ssl.key.password", "The password of an encrypted private key."),
    _row(
        "ssl.truststore.location", None, "A PEM or PKCS#12 file of trusted certificates; unset: the system's."
    ),
    _row("ssl.truststore.type", None, "PEM or PKCS12; the content of the file decides.", _STORE_TYPE),
    _secret("ssl.truststore.password", "The password of a PKCS#12 trust store."),
    _secret("ssl.truststore.certificates", "The trusted certificates as PEM text."),
    _row(
        "ssl.protocol",
        "TLSv1.3",
        "The newest version for outgoing connections.",
        _one_of("TLS", *TLS_VERSIONS),
    ),
    Setting(
        "ssl.enabled.protocols",
        ConfigType.LIST,
        ",".join(TLS_VERSIONS),
        "The allowed versions of TLS.",
        check=_versions,
        per_listener=True,
    ),
    Setting(
        "ssl.cipher.suites",
        ConfigType.LIST,
        "",
        "The allowed cipher suites; empty: all with forward secrecy and authenticated encryption.",
        per_listener=True,
    ),
    _row(
        "ssl.endpoint.identification.algorithm",
        "https",
        "https: a server's certificate must name the dialled host; empty: it need not.",
        _one_of("https", "none", ""),
    ),
)
"""The settings that apply to both ends of a connection."""

TLS_ROWS: Final = (
    *TLS_CLIENT_ROWS,
    _row(
        "ssl.client.auth",
        "none",
        "Whether a client's certificate is required, requested or none. A SASL_SSL listener needs its own value.",
        _one_of("required", "requested", "none"),
    ),
    _row(
        "ssl.principal.mapping.rules",
        "DEFAULT",
        "The rules that turn a certificate's subject into a user name.",
        _rules,
    ),
    Setting(
        HANDSHAKE_TIMEOUT, ConfigType.INT, "10000", "The time limit of a TLS handshake. Rafka's own.", low=1
    ),
    Setting(
        HANDSHAKES_MAX, ConfigType.INT, "1000", "The most unfinished TLS handshakes. Rafka's own.", low=1
    ),
    Setting(
        RELOAD_INTERVAL,
        ConfigType.INT,
        "5000",
        "How often key and trust stores are checked for new content. Rafka's own.",
        low=10,
    ),
    Setting(
        METRICS_PROTOCOL,
        ConfigType.STRING,
        PLAINTEXT,
        "SSL serves metrics.listen by HTTPS, as the listener named metrics. Rafka's own.",
        choices=(PLAINTEXT, "SSL"),
    ),
)


def tls_warnings(given: Mapping[str, str], protocols: Mapping[str, str]) -> tuple[str, ...]:
    """Return a sentence for each TLS setting that does less than it seems to. protocols: of the listeners in use."""
    if given.get(METRICS_PROTOCOL) != "SSL" and not any(one.endswith("SSL") for one in protocols.values()):
        unused = [key for key in given if ".ssl." in f".{key}"]
        return tuple(f"{key} does nothing: no listener has the protocol SSL or SASL_SSL" for key in unused)
    if given.get("ssl.client.auth", "none").lower() == "none":
        return ()
    own = [override_name("ssl.client.auth", name) for name, one in protocols.items() if one == "SASL_SSL"]
    return tuple(
        f"ssl.client.auth does not apply to SASL_SSL listeners: set {key}" for key in own if key not in given
    )

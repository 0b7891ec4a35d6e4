"""The security properties of Java's and librdkafka's clients, translated to one set of names.

The names are Java's for TLS, as a broker has them, and librdkafka's for SASL, where Java has `sasl.jaas.config`.
Any value may be a password, so no error quotes one.
Sources: `SslConfigs` and `SaslConfigs` of Kafka 4.4; librdkafka's CONFIGURATION.md.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.config.security.secret import HIDDEN
from rafka.core.config.security.tls import TLS_CLIENT_ROWS
from rafka.core.config.setting import nearest
from rafka.core.errors import ConfigError
from rafka.core.security.sasl.jaas import parse_jaas

PROTOCOL: Final = "security.protocol"
MECHANISM: Final = "sasl.mechanism"
USERNAME: Final = "sasl.username"
PASSWORD: Final = "sasl.password"  # noqa: S105 – a name
IS_DELEGATED: Final = "sasl.tokenauth"
JAAS: Final = "sasl.jaas.config"
OAUTH: Final = "sasl.oauthbearer."
BEARER: Final = f"{OAUTH}token"
ENDPOINT: Final = f"{OAUTH}token.endpoint.url"
CLIENT_ID: Final = f"{OAUTH}client.id"
CLIENT_SECRET: Final = f"{OAUTH}client.secret"
SCOPE: Final = f"{OAUTH}scope"
EXTENSIONS: Final = f"{OAUTH}extensions"
URLENCODE: Final = f"{OAUTH}header.urlencode"
ENDPOINT_TIMEOUTS: Final = ("sasl.login.connect.timeout.ms", "sasl.login.read.timeout.ms")
KERBEROS_SERVICE: Final = "sasl.kerberos.service.name"
KERBEROS_PRINCIPAL: Final = "sasl.kerberos.principal"
KERBEROS_KEYTAB: Final = "sasl.kerberos.keytab"
KERBEROS_NAMES: Final = (KERBEROS_SERVICE, KERBEROS_PRINCIPAL, KERBEROS_KEYTAB)
HOST_CHECK: Final = "ssl.endpoint.identification.algorithm"
CONTEXT: Final = "ssl.context"

TLS_SETTINGS: Final = {row.name: row for row in TLS_CLIENT_ROWS}
PASSWORD_NAMES: Final = (USERNAME, PASSWORD, IS_DELEGATED)
ENDPOINT_NAMES: Final = (
    *(ENDPOINT, CLIENT_ID, CLIENT_SECRET, SCOPE, URLENCODE, *ENDPOINT_TIMEOUTS),
    *(OAUTH + name for name in TLS_SETTINGS),
)
NAMES: Final = (
    PROTOCOL,
    MECHANISM,
    BEARER,
    EXTENSIONS,
    CONTEXT,
    *PASSWORD_NAMES,
    *KERBEROS_NAMES,
    *ENDPOINT_NAMES,
    *TLS_SETTINGS,
)
ALIASES: Final = {
    "sasl.mechanisms": MECHANISM,
    "ssl.ca.location": "ssl.truststore.location",
    "ssl.ca.pem": "ssl.truststore.certificates",
    "ssl.key.pem": "ssl.keystore.key",
    "ssl.certificate.pem": "ssl.keystore.certificate.chain",
    "https.ca.location": f"{OAUTH}ssl.truststore.location",
    "https.ca.pem": f"{OAUTH}ssl.truststore.certificates",
    f"{OAUTH}client.credentials.client.id": CLIENT_ID,
    f"{OAUTH}client.credentials.client.secret": CLIENT_SECRET,
    # kafka-python's keywords
    "sasl.plain.username": USERNAME,
    "sasl.plain.password": PASSWORD,
    "ssl.cafile": "ssl.truststore.location",
    "ssl.certfile": "ssl.certificate.location",
    "ssl.keyfile": "ssl.key.location",
}
FIXED: Final = {
    "enable.ssl.certificate.verification": ("true",),
    "enable.sasl.oauthbearer.unsecure.jwt": ("false",),
    "sasl.login.callback.handler.class": ("OAuthBearerLoginCallbackHandler",),
    f"{OAUTH}jwt.retriever.class": (
        "ClientCredentialsJwtRetriever",
        "DefaultJwtRetriever",
        "FileJwtRetriever",
    ),
    f"{OAUTH}method": ("oidc", "default"),
    f"{OAUTH}grant.type": ("client_credentials",),
}
"""Settings with the values, or class names without their package, that describe what the client does anyway."""
LOGIN_MODULES: Final = ("PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule", "Krb5LoginModule")
KERBEROS_FLAGS: Final = ("useKeyTab", "useTicketCache", "storeKey", "doNotPrompt", "renewTGT", "debug")
"""Options of Krb5LoginModule that have no counterpart: the client uses a keytab if it has one, else the cache."""
JAAS_OPTIONS: Final = {
    "username": USERNAME,
    "password": PASSWORD,
    "tokenauth": IS_DELEGATED,
    "clientId": CLIENT_ID,
    "clientSecret": CLIENT_SECRET,
    "scope": SCOPE,
    "serviceName": KERBEROS_SERVICE,
    "principal": KERBEROS_PRINCIPAL,
    "keyTab": KERBEROS_KEYTAB,
    **{name: OAUTH + name for name in TLS_SETTINGS},
}
_SECURITY: Final = re.compile(r"(enable\.)?(security|sasl|ssl|https)\.|config\.providers")


def dotted(name: str) -> str:
    """Return the property for a keyword or an environment variable."""
    return name.lower().replace("_", ".")


def is_security(name: str) -> bool:
    """Whether a property concerns security, and so must be honoured or refused."""
    return _SECURITY.match(dotted(name)) is not None


def translate(given: Mapping[str, object]) -> dict[str, object]:
    """Return properties under the names in NAMES, without those that are unset. Raises ConfigError."""
    translated: dict[str, object] = {}
    for key, content in given.items():
        for name, setting in _translate(dotted(key), content):
            if translated.setdefault(name, setting) != setting:
                raise ConfigError(key, HIDDEN, f"contradicts another setting of {name}", "remove one")
    return translated


def _translate(name: str, content: object) -> Iterator[tuple[str, object]]:
    if content is None or (content == "" and name != HOST_CHECK) or name == "bootstrap.servers":
        return
    if name == JAAS:
        yield from _jaas_options(str(content))
    elif name in FIXED:
        if str(content).rpartition(".")[2].lower() not in map(str.lower, FIXED[name]):
            raise ConfigError(name, str(content), "not supported", f"only {' or '.join(FIXED[name])} is")
    elif name.endswith(".ca.location") and content == "probe":  # librdkafka's word for the system's store
        return
    elif ALIASES.get(name, name) in NAMES:
        yield ALIASES.get(name, name), content
    else:
        hint = nearest(name, [*NAMES, *ALIASES, JAAS])
        raise ConfigError(name, HIDDEN, "no security setting of this client", hint or "remove it")


def _jaas_options(text: str) -> Iterator[tuple[str, str]]:
    entry = parse_jaas(text)
    if entry.module.rpartition(".")[2] not in LOGIN_MODULES:
        raise ConfigError(JAAS, HIDDEN, f"{entry.module} is not supported", " or ".join(LOGIN_MODULES))
    extensions = []
    for option, content in entry.options.items():
        if option in KERBEROS_FLAGS and entry.module.endswith("Krb5LoginModule"):
            continue
        if option.startswith("extension_"):
            extensions.append(f"{option.removeprefix('extension_')}={content}".replace(",", r"\,"))
        elif option not in JAAS_OPTIONS:
            raise ConfigError(JAAS, HIDDEN, f"the option {option} is not supported", "remove it")
        elif content:
            yield JAAS_OPTIONS[option], content
    if extensions:
        yield EXTENSIONS, ",".join(extensions)

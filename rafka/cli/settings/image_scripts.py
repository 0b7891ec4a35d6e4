"""The settings that the start scripts of Apache's, Confluent's and Bitnami's Kafka images derive from variables.

`environment.py` translates the variables that each name one setting. The settings from this module only fill in what
no source has set, except that a demand for client certificates always applies. Bitnami's default users and passwords
are public, so they are not created.

Sources: `configure` of Apache's image, whose variables Confluent's shares; `libkafka.sh` of Bitnami's image.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from rafka.cli.settings.environment import BITNAMI, file_text, with_file_variables
from rafka.cli.settings.image_logins import login_settings
from rafka.core.config.quorum import CONTROLLER, ROLES, VOTERS, controller_names, static_voters
from rafka.core.config.security.listeners import override_name
from rafka.core.config.setting import entries
from rafka.core.errors import ConfigError
from rafka.io.storage.datadir import META

ROOT = Path("/")
"""The root of the paths that the images have built in."""
OWN_DATA = "var/lib/rafka/data"
VOLUMES = {"bitnami/kafka": "bitnami/kafka/data", "var/lib/kafka/data": "var/lib/kafka/data"}
"""The data directory in each of the other images' volumes."""
SECRETS = "etc/kafka/secrets"
BITNAMI_CERTIFICATES = ("bitnami/kafka/config/certs", "opt/bitnami/kafka/config/certs")
MOUNTED_CONFIGURATIONS = ("bitnami/kafka/config/server.properties", "mnt/shared/config/server.properties")
CLIENT_AUTH = "ssl.client.auth"
STRICTNESS = ("none", "requested", "required")
KEY_SETTINGS = ("ssl.keystore.location", "ssl.keystore.key", "ssl.key.location")

Warn = Callable[[str], None]


def with_image_settings(
    given: Mapping[str, str], environment: Mapping[str, str], warn: Warn
) -> dict[str, str]:
    """Return a node's settings with those that the images' scripts would add. Raises ConfigError."""
    variables = with_file_variables(environment)
    settings = dict(given)
    if initial_controllers := entries(variables.get("KAFKA_INITIAL_CONTROLLERS", "")):
        # The directory ids are left out. A voter that came back with its old id and an empty disk could lose metadata.
        voters = {VOTERS: ",".join(voter.rpartition(":")[0] for voter in initial_controllers)}
        if settings.get("node.id", "") in map(str, static_voters(voters)):
            settings = voters | settings
    if "KAFKA_ADVERTISED_LISTENERS" in variables and not {"KAFKA_LISTENERS", f"{BITNAMI}LISTENERS"} & set(
        variables
    ):
        settings |= _derived_listeners(settings)
    if settings.get("log.dirs") == str(ROOT / OWN_DATA):
        settings["log.dirs"] = str(_data_directory(warn))
    protocols = _protocols(settings)
    tls_listeners = [name for name, protocol in protocols.items() if protocol.endswith("SSL")]
    if tls_listeners:
        settings = _apache_stores(settings, variables) | settings
        settings = _bitnami_stores(settings, variables) | settings
    settings |= _client_auth(settings, variables, tls_listeners, warn)
    sasl_listeners = [name for name, protocol in protocols.items() if protocol.startswith("SASL")]
    return login_settings(settings, variables, sasl_listeners, warn) | settings


def warn_of_unread_files(sources: Sequence[str], warn: Warn) -> None:
    """Name a mounted configuration file that the other images read by themselves."""
    for path in (str(ROOT / name) for name in MOUNTED_CONFIGURATIONS):
        if _exists(path) and path not in sources:
            warn(f"{path} is not read, nor are any security settings in it: add --config {path}")


def _exists(path: str | Path) -> bool:
    """Unlike `Path.exists`, this does not raise for a folder that the user may not enter."""
    return os.access(path, os.F_OK)


def _names(listeners: str) -> list[str]:
    return [listener.partition("://")[0].upper() for listener in entries(listeners)]


def _protocols(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the security protocol of each listener on which the node accepts, or which it dials."""
    pairs = entries(settings.get("listener.security.protocol.map", "").upper())
    mapped = {name: protocol for name, _, protocol in (pair.partition(":") for pair in pairs)}
    names = [*_names(settings.get("listeners", "")), *controller_names(settings)]
    return {name: mapped.get(name, name) for name in names}


def _derived_listeners(settings: Mapping[str, str]) -> dict[str, str]:
    """Listen on the advertised ports, unless the listeners of a configuration file cover the advertised names."""
    advertised = settings["advertised.listeners"]
    is_covered = set(_names(advertised)) <= set(_names(settings.get("listeners", "PLAINTEXT://")))
    if is_covered or settings.get(ROLES) == CONTROLLER:
        return {}
    return {"listeners": re.sub(r"://[^,]*:", "://0.0.0.0:", advertised)}


def _data_directory(warn: Warn) -> Path:
    """Choose a volume that is mounted for another image, unless Rafka's own directory has data already."""
    own_directory = ROOT / OWN_DATA
    for volume, data in VOLUMES.items():
        has_data = _exists(ROOT / data / META)
        if not (has_data or os.path.ismount(ROOT / volume) or os.path.ismount(ROOT / data)):
            continue
        is_writable = os.access(ROOT / data, os.W_OK) or os.access(ROOT / volume, os.W_OK)
        if not _exists(own_directory / META) and (has_data or is_writable):
            return ROOT / data
        warn(
            f"the volume {ROOT / volume} is not used: make it writable, and set KAFKA_LOG_DIRS={ROOT / data}"
        )
    return own_directory


def _apache_stores(settings: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    """Return the stores and passwords that variables name as files in /etc/kafka/secrets."""
    derived = {}
    for part, store in (("keystore", "keystore"), ("key", "keystore"), ("truststore", "truststore")):
        file_name = variables.get(f"KAFKA_SSL_{store.upper()}_FILENAME")
        own_stores = KEY_SETTINGS if store == "keystore" else ("ssl.truststore.certificates",)
        if file_name is None or any(name in settings for name in (*own_stores, f"ssl.{store}.location")):
            continue
        derived[f"ssl.{store}.location"] = str(ROOT / SECRETS / file_name)
        variable = f"KAFKA_SSL_{part.upper()}_CREDENTIALS"
        if variable in variables:
            derived[f"ssl.{part}.password"] = file_text(variable, ROOT / SECRETS / variables[variable])
    return derived


def _bitnami_stores(settings: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    """Return the stores in Bitnami's folder of certificates. As there, clients then need certificates by default."""
    suffix = variables.get("KAFKA_TLS_TYPE", "JKS").lower()
    candidates = (ROOT / folder / f"kafka.keystore.{suffix}" for folder in BITNAMI_CERTIFICATES)
    key_store = next(filter(_exists, candidates), None)
    derived = {}
    if key_store is not None and not any(name.endswith(KEY_SETTINGS) for name in settings):
        derived[CLIENT_AUTH] = variables.get("KAFKA_TLS_CLIENT_AUTH", "required")
        derived["ssl.truststore.location"] = str(key_store.with_name(f"kafka.truststore.{suffix}"))
        if suffix == "pem":
            derived["ssl.certificate.location"] = str(key_store)
            derived["ssl.key.location"] = str(key_store.with_suffix(".key"))
        else:
            derived["ssl.keystore.location"] = str(key_store)
        if password := variables.get("KAFKA_CERTIFICATE_PASSWORD"):
            parts = ("key",) if suffix == "pem" else ("key", "keystore", "truststore")
            derived |= {f"ssl.{part}.password": password for part in parts}
    if "KAFKA_TLS_TRUSTSTORE_FILE" in variables and "ssl.truststore.certificates" not in settings:
        derived["ssl.truststore.location"] = variables["KAFKA_TLS_TRUSTSTORE_FILE"]
    return derived


def _client_auth(
    settings: Mapping[str, str], variables: Mapping[str, str], tls_listeners: list[str], warn: Warn
) -> dict[str, str]:
    """Return Bitnami's demands for client certificates. If a setting differs from its variable, the stricter wins."""
    derived = {}
    for variable, text in variables.items():
        match = re.fullmatch(r"KAFKA_TLS_(?:(.+)_)?CLIENT_AUTH", variable)
        if match is None:
            continue
        listener, demand = match[1], text.strip().lower()
        if not tls_listeners or listener not in (None, *tls_listeners):
            warn(f"{variable} protects nothing: there is no such listener with TLS")
            continue
        if demand not in STRICTNESS:
            raise ConfigError(variable, text, f"must be one of {', '.join(STRICTNESS)}")
        name = CLIENT_AUTH if listener is None else override_name(CLIENT_AUTH, listener)
        if name not in settings or settings[name].strip().lower() in STRICTNESS[: STRICTNESS.index(demand)]:
            derived[name] = demand
    is_bitnami = any(variable.startswith(f"{BITNAMI}SSL_") for variable in variables)
    if tls_listeners and is_bitnami and CLIENT_AUTH not in {**settings, **derived}:
        warn(
            "unlike in Bitnami's image, clients need no certificate: set KAFKA_TLS_CLIENT_AUTH to required or none"
        )
    return derived

"""The broker settings of the metrics' login, lag metrics, log levels and traces."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.config.loggers import level_pairs, wrong_with_level
from rafka.core.config.security.tls import METRICS_PROTOCOL
from rafka.core.config.setting import ConfigType, Setting

LAG_INTERVAL: Final = "metrics.lag.interval.ms"
LOGGER_LEVELS: Final = "logger.levels"
TRACING_ENDPOINT: Final = "tracing.otlp.endpoint"
METRICS_USER: Final = "metrics.username"
METRICS_PASSWORD: Final = "metrics.password"  # noqa: S105 – a name


def _levels(text: str) -> str | None:
    return next(filter(None, (wrong_with_level(*pair) for pair in level_pairs(text))), None)


def _endpoint(text: str) -> str | None:
    url = re.fullmatch(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?(?:/[^\s?#]*)?", text)
    if not text or (url and int(url[1] or 0) < 1 << 16):
        return None
    return "must be a URL such as http://127.0.0.1:4318; credentials belong in OTEL_EXPORTER_OTLP_HEADERS"


LAG_INTERVAL_ROW: Final = Setting(
    LAG_INTERVAL,
    ConfigType.INT,
    "10000",
    "How often a broker with metrics.listen measures the consumer lag of the groups that it "
    "coordinates. 0 turns this off. Rafka only.",
    low=0,
)
TRACING_RATIO_ROW: Final = Setting(
    "tracing.sample.ratio",
    ConfigType.DOUBLE,
    "1.0",
    "The fraction of the producers' sampled traces to which the broker adds spans. Rafka only.",
    low=0,
    high=1,
)
TRACING_RATE_ROW: Final = Setting(
    "tracing.max.traces.per.second",
    ConfigType.INT,
    "100",
    "The maximum number of traces per second to which the broker adds spans. Rafka only.",
    low=1,
    high=2000,
)
OBSERVABILITY_ROWS: Final = (
    Setting(
        METRICS_USER,
        ConfigType.STRING,
        "prometheus",
        "The user name that goes with metrics.password. Rafka only.",
        check=lambda text: "must be a name without a colon" if not text or ":" in text else None,
    ),
    Setting(
        METRICS_PASSWORD,
        ConfigType.PASSWORD,
        None,
        "The password for HTTP Basic authentication at /metrics. Beyond loopback, a broker with logins "
        "needs it, or metrics.security.protocol=PLAINTEXT. Rafka only.",
        check=lambda text: None if text else "must not be empty",
    ),
    LAG_INTERVAL_ROW,
    Setting(
        LOGGER_LEVELS,
        ConfigType.STRING,
        None,
        "The log levels with which the node starts, such as root=WARN,rafka.request=INFO. Rafka only.",
        check=_levels,
    ),
    Setting(
        TRACING_ENDPOINT,
        ConfigType.STRING,
        None,
        "The URL of the OTLP/HTTP collector for the broker's spans. If unset, tracing is off. Rafka only.",
        check=_endpoint,
    ),
    TRACING_RATIO_ROW,
    TRACING_RATE_ROW,
)


def login_warnings(given: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each setting of the metrics' login that protects less than it seems to."""
    host = given.get("metrics.listen", "").rpartition(":")[0]
    is_local = host in ("localhost", "[::1]") or host.startswith("127.")
    if METRICS_PASSWORD not in given:
        return
    if "metrics.listen" not in given:
        yield f"{METRICS_PASSWORD} does nothing: metrics.listen is not set"
    elif not is_local and given.get(METRICS_PROTOCOL) != "SSL":
        yield f"{METRICS_PASSWORD} crosses the network unencrypted: set {METRICS_PROTOCOL}=SSL"


def number_of(setting: Setting, given: Mapping[str, str]) -> float:
    """Return the value of one of the numeric settings."""
    return float(given.get(setting.name) or str(setting.default))

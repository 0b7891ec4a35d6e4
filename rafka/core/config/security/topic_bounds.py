"""The ceilings and floors that an operator puts on topics, in place of Kafka's policy classes (KIP-108, KIP-133).

Both are lists of `name:value`, as settings of the cluster and of a tenant. A name is a topic setting that is a number
or a boolean, or `partitions` or `replication.factor`.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from math import inf
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries, nearest
from rafka.core.config.topic import LEGAL_HOLD, NO_ERASURE, PRESERVE, TOPIC_SETTINGS
from rafka.core.errors import ConfigError
from rafka.core.shape import value

CEILINGS: Final = "topic.ceilings"
FLOORS: Final = "topic.floors"
BOUND_SETTINGS: Final = (CEILINGS, FLOORS)
PARTITIONS: Final = "partitions"
REPLICAS: Final = "replication.factor"
_BOUNDED: Final = {
    PARTITIONS: Setting(PARTITIONS, ConfigType.INT, None, "", low=1),
    REPLICAS: Setting(REPLICAS, ConfigType.SHORT, None, "", low=1),
} | {
    name: setting
    for name, setting in TOPIC_SETTINGS.items()
    if setting.kind not in (ConfigType.STRING, ConfigType.LIST)
}
_UNLIMITED_IF_NEGATIVE: Final = ("retention.ms", "retention.bytes")


@value
class TopicBound:
    """A ceiling or a floor on one setting of topics."""

    name: str
    limit: str
    """The bound, as a canonical value of the setting."""
    is_ceiling: bool
    source: str
    """Where the bound is set, for messages: for example "topic.floors of the cluster"."""

    def admits(self, text: str) -> bool:
        """Whether a canonical value is within the bound."""
        rank, limit = _rank(self.name, text), _rank(self.name, self.limit)
        return rank <= limit if self.is_ceiling else rank >= limit

    def contradicts(self, other: "TopicBound") -> bool:
        """Whether no value is within both bounds."""
        return self.name == other.name and not self.admits(other.limit) and not other.admits(self.limit)

    def __str__(self) -> str:
        return f"{self.name} must be at {'most' if self.is_ceiling else 'least'} {self.limit} ({self.source})"


def bounds_in(settings: Mapping[str, str], tenant: str = "") -> list[TopicBound]:
    """Return the bounds in the canonical settings of the cluster, or of the named tenant."""
    owner = f"tenant '{tenant}'" if tenant else "the cluster"
    return [
        TopicBound(name, limit, setting == CEILINGS, f"{setting} of {owner}")
        for setting in BOUND_SETTINGS
        for name, limit in _limits(settings.get(setting, ""))
    ]


def bounds_text(bounds: Iterable[TopicBound], setting: str) -> str:
    """Return the value of CEILINGS or FLOORS that stands for these bounds."""
    return ",".join(
        f"{bound.name}:{bound.limit}" for bound in bounds if bound.is_ceiling == (setting == CEILINGS)
    )


def overridden(of_cluster: Iterable[TopicBound], of_tenant: list[TopicBound]) -> list[TopicBound]:
    """Return a tenant's bounds, and those of the cluster that they neither replace nor contradict."""
    return of_tenant + [
        cluster_bound
        for cluster_bound in of_cluster
        if not any(
            (tenant_bound.name, tenant_bound.is_ceiling) == (cluster_bound.name, cluster_bound.is_ceiling)
            or tenant_bound.contradicts(cluster_bound)
            for tenant_bound in of_tenant
        )
    ]


def broken_bound(bounds: Iterable[TopicBound], name: str, text: str) -> TopicBound | None:
    """Return the bound that a canonical value is outside of, if there is one."""
    return next((bound for bound in bounds if bound.name == name and not bound.admits(text)), None)


def check_bounds(settings: Mapping[str, str]) -> None:
    """Refuse a floor above its ceiling. Raises: ConfigError."""
    bounds = bounds_in(settings)
    for floor in bounds:
        for ceiling in bounds:
            if ceiling.is_ceiling and floor.contradicts(ceiling):
                why = f"the floor of {floor.name} is above its ceiling of {ceiling.limit}"
                raise ConfigError(FLOORS, settings[FLOORS], why)


def _rank(name: str, text: str) -> float:
    """Return a value as a number for comparisons. Unlimited retention is larger than any limit."""
    if (name, text) == (LEGAL_HOLD, PRESERVE):  # it keeps more than the value true does
        return inf
    number = _BOUNDED[name].typed(text)
    assert isinstance(number, int | float)
    return inf if number < 0 and name in _UNLIMITED_IF_NEGATIVE else number


@lru_cache(maxsize=256)
def _limits(text: str) -> tuple[tuple[str, str], ...]:
    """Return the names and canonical values in a list. Raises: ValueError."""
    limits: dict[str, str] = {}
    for entry in entries(text):
        name, colon, limit = (part.strip() for part in entry.partition(":"))
        if not colon:
            raise ValueError("Each entry is name:value, such as max.message.bytes:8388608")
        if name not in _BOUNDED:
            hint = (
                "it is neither a number nor a boolean" if name in TOPIC_SETTINGS else nearest(name, _BOUNDED)
            )
            raise ValueError(f"{name} cannot be bounded: {hint or 'topics have no such setting'}")
        if name in limits:
            raise ValueError(f"{name} is named twice")
        try:
            limits[name] = _BOUNDED[name].parse(limit)
        except ConfigError as error:
            raise ValueError(f"{entry}: {error.why}") from None
        if limits[name] in (PRESERVE, NO_ERASURE):
            raise ValueError(f"{entry}: a bound of {name} is false or true")
    return tuple(limits.items())


def _wrong_with(text: str) -> str | None:
    try:
        _limits(text)
    except ValueError as error:
        return str(error)
    return None


BOUND_ROWS: Final = tuple(
    Setting(
        name,
        ConfigType.LIST,
        "",
        f"The {extreme} values that the topic policy allows for a topic's settings, "
        "as a list of name:value, such as min.insync.replicas:2. Rafka only.",
        check=_wrong_with,
        dynamic=True,
    )
    for name, extreme in ((CEILINGS, "highest"), (FLOORS, "lowest"))
)

"""Warnings about one client are rate-limited, and do not hide those about others."""

from rafka.core.note_limit import PERIOD_NS
from rafka.core.types import MonoNs
from rafka.net.client_warnings import ADDRESSES_MAX, LINES_MAX, ClientWarnings

MINUTE = PERIOD_NS


def test_the_same_is_said_once_a_minute_and_then_how_often_it_was_not() -> None:
    warnings = ClientWarnings()
    said = [
        warnings.of(f"10.0.0.1:{port}", "violation", MonoNs(port * MINUTE // 100), reason="TLS")
        for port in range(200)
    ]
    assert [port for port, notes in enumerate(said) if notes] == [0, 100]
    assert said[0][0].fields == {"peer": "10.0.0.1:0", "reason": "TLS"}
    assert said[100][0].fields == {"peer": "10.0.0.1:100", "reason": "TLS", "left_out": 99}


def test_another_reason_and_another_address_are_heard() -> None:
    warnings, now = ClientWarnings(), MonoNs(0)
    assert warnings.of("10.0.0.1:1", "violation", now, reason="TLS")
    assert warnings.of("10.0.0.1:2", "violation", now, reason="HTTP")
    assert warnings.of("10.0.0.2:1", "violation", now, reason="TLS")
    assert warnings.of("[::1]:1", "violation", now, reason="TLS")


def test_varying_violations_fill_neither_log_output_nor_memory() -> None:
    warnings, now = ClientWarnings(), MonoNs(0)
    lines = [warnings.of("10.0.0.1:1", "violation", now, reason=str(n)) for n in range(1000)]
    assert sum(map(len, lines)) == LINES_MAX
    for n in range(2 * ADDRESSES_MAX):
        assert warnings.of(f"{n}:1", "violation", now)
    assert len(warnings._said) == ADDRESSES_MAX

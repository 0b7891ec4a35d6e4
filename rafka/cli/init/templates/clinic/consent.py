"""A patient's consent to research, from the segments CON. In doubt there is none."""

from datetime import UTC, datetime
from typing import Any

from fhir import BadMessage, time_of

from rafka.connect.hl7 import Hl7Message, Hl7Segment

RESEARCH = "RESEARCH"
"""Your code for this consent in CON-2."""
ACTIVE = "A"
PatientConsent = dict[str, Any]
"""decided: the time of the latest decision; period: from when and until when it allows sharing. Times are in ms."""


def no_consent() -> PatientConsent:
    """Return the consent of a patient who was never asked."""
    return {"decided": -1, "period": None}


def _ms(segment: Hl7Segment, field: int, message: Hl7Message) -> int | None:
    if not (text := time_of(segment, field, message)):
        return None
    time = datetime.fromisoformat(text if "T" in text else f"{text}-01-01"[:10])
    return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp()) * 1000


def decide(consent: PatientConsent, message: Hl7Message, now: int) -> None:
    """Apply a message's decisions. A refusal always counts, and a grant only if it is the latest. Raises BadMessage."""
    decisions = [one for one in message.all("CON") if one.get(2).strip().upper() == RESEARCH.upper()]
    for decision in sorted(decisions, key=lambda one: one.get(11) != ACTIVE):
        before, consent["period"] = consent["period"], None
        try:
            decided = _ms(decision, 13, message) or _ms(message.segments[0], 7, message) or now
            period = [_ms(decision, 14, message), _ms(decision, 15, message)]
        except BadMessage:
            consent["decided"] = max(consent["decided"], now)
            raise
        if decision.get(11) == ACTIVE:
            consent["period"] = period if decided > consent["decided"] else before
        consent["decided"] = max(consent["decided"], decided)


def allows(consent: PatientConsent, now: int) -> bool:
    """Return whether data that arrives now may be shared."""
    if consent["period"] is None:
        return False
    start, end = consent["period"]
    return (start is None or start <= now) and (end is None or now < end)

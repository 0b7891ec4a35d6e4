"""Writes each message as FHIR for care, and for research as far as its patient has consented. Keys are pseudonyms."""

from collections.abc import Iterator
from typing import Any

from consent import allows, decide, no_consent
from fhir import BadMessage, bundle, for_research, resources_in
from notices import REASON, notices

from rafka import streams
from rafka.connect import RejectedRecord
from rafka.connect.hl7 import Hl7Message

CARE, RESEARCH, LETTERS = "clinic.fhir", "clinic.research", "clinic.dlq"


def _results(
    patient: str | None, content: bytes, context: streams.ProcessorContext
) -> Iterator[tuple[str, Any]]:
    """Yield topics and values. A value of None tells a topic's readers to delete what they have of the patient."""
    message = Hl7Message(content, (dict(context.headers).get("hl7.encoding") or b"utf-8").decode())
    if patient is None or len(message.all("PID")) != 1:
        raise BadMessage("it is not about one patient with a number in PID-3")
    known = context.state.setdefault(patient, {"consent": no_consent(), CARE: 0, RESEARCH: 0})
    had_consented = known["consent"]["period"] is not None
    try:
        decide(known["consent"], message, context.time)
    finally:
        if had_consented and known["consent"]["period"] is None:
            yield RESEARCH, None
    resources = resources_in(patient, message)
    known[CARE] += 1
    yield CARE, bundle(resources)
    if allows(known["consent"], context.time):
        known[RESEARCH] += 1
        yield RESEARCH, bundle(list(map(for_research, resources)))


def take(patient: Any, content: bytes | None, context: streams.ProcessorContext) -> Iterator[tuple[str, Any]]:
    """Yield what a message leads to. A dead letter is made here, since a withdrawal within it must not be undone."""
    if content is None:  # the patient is to be forgotten
        context.state.pop(patient, None)
        yield from ((patient, (topic, None, None)) for topic in (CARE, RESEARCH))
        return
    try:
        for topic, value in _results(patient, content, context):
            yield patient, (topic, value, None)
    except (BadMessage, RejectedRecord) as error:
        yield patient, (LETTERS, content, str(error))


def is_about_reading(entry: dict[str, Any]) -> bool:
    """Choose the entries of the audit log that are reads or refusals."""
    return bool(entry["event"] == "denied" or (entry["event"], entry.get("operation")) == ("allowed", "Read"))


results = streams.stream("clinic.hl7", "bytes", dead_letters=LETTERS).process(take, name="patients")
care, research, letters = results.branch(lambda one: one[0] == CARE, lambda one: one[0] == RESEARCH)
letters = letters.set_headers(lambda record: {REASON: record.value and record.value[2]})
views = streams.topology(
    *(
        part.map(lambda one: one[1]).to(topic, value="bytes")
        for part, topic in ((care, CARE), (research, RESEARCH), (letters, LETTERS))
    )
)
readers = (
    streams.stream("clinic.access")
    .filter(is_about_reading)
    .map_items(
        lambda _, entry: (f"{entry['resource']} {entry['event']} {entry['principal']}", entry["time_ms"])
    )
    .max(name="readers")
)
topology = streams.topology(views, readers, notices(LETTERS))

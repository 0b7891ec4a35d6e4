"""Turns admissions and results of HL7 v2 into resources of FHIR, with only elements that R4 and R4B share.

No reason of a BadMessage quotes the message: the dashboard shows them.
"""

import hmac
import os
import re
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from rafka.connect.hl7 import Hl7Message, Hl7Segment

FhirResource = dict[str, Any]
LOCAL_ZONE = ""
"""That of senders who name none, such as "Europe/Berlin"."""
SECRET = os.environ.get("PSEUDONYM_KEY", "").encode()
"""Without it, whoever has a resource's id can find the number of its stay or order by trying them all."""
TERMS = "http://terminology.hl7.org/CodeSystem"
SYSTEMS = {"LN": "http://loinc.org", "SCT": "http://snomed.info/sct", "UCUM": "http://unitsofmeasure.org"}
GENDERS = {"F": "female", "M": "male", "O": "other", "A": "other"}
CLASSES = {"I": "IMP", "O": "AMB", "E": "EMER", "P": "PRENC"}
VISITS = {
    **dict.fromkeys(["A01", "A02", "A04", "A06", "A07", "A08", "A13"], "in-progress"),
    "A03": "finished",
    "A05": "planned",
    "A11": "cancelled",
}
UPDATE, DISCHARGE_CANCELLED = "A08", "A13"
PREADMITTED = "P"
PERSON_EVENTS = ("A28", "A31")
RESULTS = {
    "F": "final",
    "U": "final",
    "V": "final",
    "A": "amended",
    "B": "amended",
    "C": "corrected",
    "P": "preliminary",
    "R": "preliminary",
    "S": "preliminary",
    "I": "registered",
    "X": "cancelled",
    "D": "entered-in-error",
    "W": "entered-in-error",
}
MADE_FINAL = "U"
"""Makes a result final that was sent before."""
TIME = re.compile(r"(\d{4})(\d\d)?(\d\d)?(?:(\d\d)(\d\d)?(\d\d)?(?:\.\d+)?)?([+-]\d{4})?", re.ASCII)
ZONE_MAX = 1400
NUMBER = re.compile(r"[+-]?(\d{1,18}(\.\d{0,17})?|\.\d{1,17})", re.ASCII)
NUMERIC = ("valueQuantity", "valueRange", "valueRatio")
_JSON = msgspec.json.Encoder(decimal_format="number")
"""Writes 1.50 as 1.50: in FHIR the digits tell the precision."""


class BadMessage(Exception):
    """The reason for which a message gives no resources."""


def time_of(segment: Hl7Segment, field: int, message: Hl7Message) -> str:
    """Return a FHIR dateTime, or "". A time without a zone has that of MSH-7, or LOCAL_ZONE, or is only a date."""
    if not (text := segment.get(field).strip()):
        return ""
    try:
        year, month, day, hour, minute, second, zone = TIME.fullmatch(text).groups()  # type: ignore[union-attr]
        zone = zone or "".join(re.findall(r"[+-]\d{4}$", message.get("MSH", 7)))
        clock = f"{hour or '00'}:{minute or '00'}:{second or '00'}"
        time = datetime.fromisoformat(f"{year}-{month or '01'}-{day or '01'}T{clock}{zone}")
        if int(zone[1:] or 0) > ZONE_MAX:
            raise ValueError(zone)  # noqa: TRY301
    except (AttributeError, ValueError):
        raise BadMessage(f"{segment.name}-{field} is no time") from None
    if hour and (zone or LOCAL_ZONE):
        return (time if zone else time.replace(tzinfo=ZoneInfo(LOCAL_ZONE))).isoformat()
    return "-".join(filter(None, (year, month, day)))


def _filled(**elements: Any) -> FhirResource:
    """FHIR allows no empty elements."""
    return {name: one for name, one in elements.items() if one not in ("", None, {}, [], [{}], [""])}


def _resource(kind: str, patient: str, identity: list[object], **elements: Any) -> FhirResource:
    """A message about the same thing gives the same id, so that it replaces the resource."""
    name = hmac.digest(SECRET, repr([kind, patient, *identity]).encode(), "sha256")[:16].hex()
    return _filled(resourceType=kind, id=name, subject={"reference": f"Patient/{patient}"}, **elements)


def _patient(patient: str, message: Hl7Message) -> FhirResource:
    pid = message.all("PID")[0]
    numbers = [(pid.get(3, repeat=at + 1), pid.get(3, 4, repeat=at + 1)) for at in range(pid.repeats(3))]
    return _filled(
        resourceType="Patient",
        id=patient,
        identifier=[_filled(value=one, assigner=_filled(display=issuer)) for one, issuer in numbers if one],
        name=[_filled(family=pid.get(5), given=[one for one in (pid.get(5, 2), pid.get(5, 3)) if one])],
        gender=pid.get(8) and GENDERS.get(pid.get(8), "unknown"),
        birthDate=time_of(pid, 7, message)[:10],
    )


def _period(start: str, end: str) -> FhirResource:
    """FHIR refuses a period unless it can tell that the end is not before the start, as with a day and a time on it."""
    if "T" in start and "T" in end:
        is_reversed = datetime.fromisoformat(start) > datetime.fromisoformat(end)
    else:
        shared = min(len(start), len(end))
        is_reversed = start[:shared] > end[:shared]
        if shared and start[:shared] == end[:shared]:
            start = end = start[:shared]
    if is_reversed:
        raise BadMessage("the discharge in PV1-45 is before the admission in PV1-44")
    return _filled(start=start, end=end)


def _encounter(patient: str, message: Hl7Message, event: str) -> FhirResource:
    place = ("PV1", 19) if message.get("PV1", 19) else ("PID", 18)
    if not (message.all("PV1") and message.get(*place)):
        raise BadMessage("it lacks PV1, or the visit's number in PV1-19 or PID-18")
    visit, status = message.all("PV1")[0], VISITS[event]
    end = "" if event == DISCHARGE_CANCELLED else time_of(visit, 45, message)
    period = _period(time_of(visit, 44, message), end)
    system, code = ("ActCode", CLASSES[visit.get(2)]) if visit.get(2) in CLASSES else ("NullFlavor", "UNK")
    if status == "in-progress" and "end" in period:
        status = "finished"
    elif event == UPDATE and visit.get(2) == PREADMITTED:
        status = "planned"
    kind = {"class": {"system": f"{TERMS}/v3-{system}", "code": code}}
    return _resource(
        "Encounter",
        patient,
        [message.get(*place), message.get(*place, 4)],
        status=status,
        period=period,
        **kind,
    )


def _concept(segment: Hl7Segment, field: int) -> FhirResource:
    """A field may have two codes, each with a text and a system, and in its ninth part the original text."""
    parts = [" ".join(segment.get(field, number, None).split()) for number in range(1, 10)]
    coding = [_filled(system=SYSTEMS.get(parts[at + 2]), code=parts[at]) for at in (0, 3) if parts[at]]
    return _filled(coding=coding, text=parts[1] or parts[4] or parts[8])


def _absent(reason: str) -> FhirResource:
    return {"dataAbsentReason": {"coding": [{"system": f"{TERMS}/data-absent-reason", "code": reason}]}}


def _quantity(number: str, comparator: str, result: Hl7Segment | None) -> FhirResource:
    """result: the segment with the unit, if there is one."""
    if not NUMBER.fullmatch(number) or comparator not in ("", "=", "<", "<=", ">", ">="):
        raise BadMessage("OBX-5 is not one number")
    unit, text, system = (result.get(6, part, None).strip() if result else "" for part in (1, 2, 3))
    if unit.endswith("10") and text[:1].isdecimal():  # 10^9/L, whose sender has not escaped the caret
        unit, system = f"{unit}^{text}", ""
    coded = {"system": SYSTEMS["UCUM"], "code": unit} if unit and system == "UCUM" else {}
    comparator = "" if comparator == "=" else comparator
    return _filled(value=Decimal(number), comparator=comparator, unit=unit or text, **coded)


def _structured(result: Hl7Segment, comparator: str, first: str, between: str, second: str) -> FhirResource:
    """Read the type SN: a number, a grade such as 2+, a ratio such as a titre, or a range."""
    quantity = _quantity(first, comparator, result)
    if not (between or second):
        return {"valueQuantity": quantity}
    if (between, second) == ("+", ""):
        return {"valueString": f"{comparator}{first}+"}
    if between in (":", "/"):
        return {"valueRatio": {"numerator": quantity, "denominator": _quantity(second, "", None)}}
    high = _quantity(second, "", result)
    if between != "-" or "comparator" in quantity or quantity["value"] > high["value"]:
        raise BadMessage("OBX-5 is no number, ratio or range")
    return {"valueRange": {"low": quantity, "high": high}}


def _value(result: Hl7Segment, message: Hl7Message) -> FhirResource:
    kind, parts = result.get(2), [result.get(5, part, None).strip() for part in range(1, 10)]
    if kind in ("ST", "TX", "FT"):  # many senders do not escape the marks in "A&E" or "10^5"
        lines = (result.get(5, None, repeat=at + 1) for at in range(result.repeats(5)))
        return _filled(valueString="\n".join(lines).strip())
    if kind in ("ED", "RP"):  # a document must not keep the results beside it from care
        return _absent("unsupported")
    if result.repeats(5) > 1:
        raise BadMessage("OBX-5 has several values")
    if not any(parts):
        return {}
    if kind in ("CE", "CWE", "CNE", "ID", "IS") and (concept := _concept(result, 5)):
        return {"valueCodeableConcept": concept}
    if kind in ("DT", "DTM", "TS") and parts[0]:
        return {"valueDateTime": time_of(result, 5, message)}
    if kind == "SN" and not any(parts[4:]):
        return _structured(result, *parts[:4])
    if kind != "NM":
        raise BadMessage("the type in OBX-2 is not mapped, or OBX-5 is not of it")
    if any(parts[1:]):
        raise BadMessage("OBX-5 is not one number")
    number = parts[0].lstrip("<=> ")  # analysers write <5 for what is below their range
    return {"valueQuantity": _quantity(number, parts[0].removesuffix(number).strip(), result)}


def _observations(patient: str, message: Hl7Message) -> Iterator[FhirResource]:
    order, seen = None, Counter[tuple[str, ...]]()
    for segment in message.segments:
        if segment.name == "OBR":
            order = segment
        elif segment.name == "OBX":
            if order is None or not (order.get(3) or order.get(2)):
                raise BadMessage("a result has no order with a number, OBR-3 or OBR-2")
            if segment.get(11) not in RESULTS or not (code := _concept(segment, 3)):
                raise BadMessage("a result lacks its code, OBX-3, or a known status, OBX-11")
            if not (value := _value(segment, message)) and segment.get(11) == MADE_FINAL:
                raise BadMessage("the status U in OBX-11 comes without the value, which would be lost")
            number = order.get(3 if order.get(3) else 2, None).rstrip("^")  # with the system that gave it
            test = segment.get(3) or segment.get(3, 4) or segment.get(3, 2)
            identity = (number, order.get(4), test, segment.get(4))
            seen[identity] += 1
            yield _resource(
                "Observation",
                patient,
                [*identity, seen[identity]],
                status=RESULTS[segment.get(11)],
                code=code,
                effectiveDateTime=time_of(segment, 14, message) or time_of(order, 7, message),
                **value,
            )


def resources_in(patient: str, message: Hl7Message) -> list[FhirResource]:
    """Return what a message says of the patient with this pseudonym. Raises BadMessage."""
    kind, event = message.get("MSH", 9), message.get("MSH", 9, 2) or message.get("EVN", 1)
    if (kind, event) == ("ORU", "R01"):
        if not message.all("OBX"):
            raise BadMessage("it has no result, OBX")
        return list(_observations(patient, message))
    if kind == "ADT" and event in VISITS:
        return [_patient(patient, message), _encounter(patient, message, event)]
    if kind == "ADT" and event in PERSON_EVENTS:
        return [_patient(patient, message)]
    raise BadMessage("the type in MSH-9 is not mapped")


def for_research(resource: FhirResource) -> FhirResource:
    """Leave out names, numbers, the day of birth, and results that are free text or dates."""
    if resource["resourceType"] == "Patient":
        kept = {name: resource.get(name) for name in ("resourceType", "id", "gender")}
        return _filled(**kept, birthDate=resource.get("birthDate", "")[:4])
    kept = {name: one for name, one in resource.items() if name in NUMERIC or not name.startswith("value")}
    # A code of no known system may be any text.
    if coding := [
        one for one in resource.get("valueCodeableConcept", {}).get("coding", ()) if "system" in one
    ]:
        return kept | {"valueCodeableConcept": {"coding": coding}}
    return kept if len(kept) == len(resource) else kept | _absent("masked")


def bundle(resources: list[FhirResource], base: str = "https://fhir.invalid") -> bytes:
    """Return a transaction for a FHIR server, which has the same effect if it is sent twice."""
    places = [f"{one['resourceType']}/{one['id']}" for one in resources]
    entries = [
        {"fullUrl": f"{base}/{place}", "resource": one, "request": {"method": "PUT", "url": place}}
        for place, one in zip(places, resources, strict=True)
    ]
    return _JSON.encode(_filled(resourceType="Bundle", type="transaction", entry=entries))

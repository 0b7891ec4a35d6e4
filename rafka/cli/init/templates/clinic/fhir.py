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
DISCHARGE_CANCELLED = "A13"
PERSON_EVENTS = ("A28", "A31")
RESULTS = {
    "F": "final",
    "U": "final",
    "C": "corrected",
    "P": "preliminary",
    "R": "preliminary",
    "I": "registered",
    "X": "cancelled",
    "D": "entered-in-error",
    "W": "entered-in-error",
}
TIME = re.compile(r"(\d{4})(\d\d)?(\d\d)?(?:(\d\d)(\d\d)?(\d\d)?(?:\.\d+)?)?([+-]\d{4})?", re.ASCII)
NUMBER = re.compile(r"[+-]?(\d{1,18}(\.\d{0,17})?|\.\d{1,17})", re.ASCII)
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


def _encounter(patient: str, message: Hl7Message, event: str) -> FhirResource:
    place = ("PV1", 19) if message.get("PV1", 19) else ("PID", 18)
    if not (message.all("PV1") and message.get(*place)):
        raise BadMessage("it lacks PV1, or the visit's number in PV1-19 or PID-18")
    visit, status = message.all("PV1")[0], VISITS[event]
    end = "" if event == DISCHARGE_CANCELLED else time_of(visit, 45, message)
    period = _filled(start=time_of(visit, 44, message), end=end)
    system, code = ("ActCode", CLASSES[visit.get(2)]) if visit.get(2) in CLASSES else ("NullFlavor", "UNK")
    status = "finished" if status == "in-progress" and "end" in period else status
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
    code, text, system = (segment.get(field, part).strip() for part in (1, 2, 3))
    return _filled(coding=[_filled(system=code and SYSTEMS.get(system), code=code)], text=text)


def _absent(reason: str) -> FhirResource:
    return {"dataAbsentReason": {"coding": [{"system": f"{TERMS}/data-absent-reason", "code": reason}]}}


def _value(result: Hl7Segment) -> FhirResource:
    kind, parts = result.get(2), [result.get(5, part).strip() for part in (1, 2, 3)]
    if kind in ("ST", "TX", "FT"):
        return _filled(
            valueString="\n".join(result.get(5, repeat=at + 1) for at in range(result.repeats(5))).strip()
        )
    if kind in ("ED", "RP"):  # a document must not keep the results beside it from care
        return _absent("unsupported")
    if result.repeats(5) > 1:
        raise BadMessage("OBX-5 has several values")
    if not any(parts):
        return {}
    if kind in ("CE", "CWE"):
        return {"valueCodeableConcept": _concept(result, 5)}
    if kind not in ("NM", "SN"):
        raise BadMessage("the type in OBX-2 is not mapped")
    number = parts[0].lstrip("<=> ")  # analysers write <5 for what is below their range
    comparator, number, rest = (
        parts if kind == "SN" else (parts[0].removesuffix(number).strip(), number, parts[1])
    )
    if not NUMBER.fullmatch(number) or rest or comparator not in ("", "=", "<", "<=", ">", ">="):
        raise BadMessage("OBX-5 is not one number")
    unit = (
        {"system": SYSTEMS["UCUM"], "code": result.get(6)}
        if result.get(6, 3) == "UCUM" and result.get(6)
        else {}
    )
    comparator = "" if comparator == "=" else comparator
    return {
        "valueQuantity": _filled(value=Decimal(number), comparator=comparator, unit=result.get(6), **unit)
    }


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
            identity = (order.get(3) or order.get(2), order.get(4), segment.get(3), segment.get(4))
            seen[identity] += 1
            yield _resource(
                "Observation",
                patient,
                [*identity, seen[identity]],
                status=RESULTS[segment.get(11)],
                code=code,
                effectiveDateTime=time_of(segment, 14, message) or time_of(order, 7, message),
                **_value(segment),
            )


def resources_in(patient: str, message: Hl7Message) -> list[FhirResource]:
    """Return what a message says of the patient with this pseudonym. Raises BadMessage."""
    kind, event = message.get("MSH", 9), message.get("MSH", 9, 2) or message.get("EVN", 1)
    if (kind, event) == ("ORU", "R01"):
        return list(_observations(patient, message))
    if kind == "ADT" and event in VISITS:
        return [_patient(patient, message), _encounter(patient, message, event)]
    if kind == "ADT" and event in PERSON_EVENTS:
        return [_patient(patient, message)]
    raise BadMessage("the type in MSH-9 is not mapped")


def for_research(resource: FhirResource) -> FhirResource:
    """Leave out names, numbers, the day of birth and free text."""
    if resource["resourceType"] == "Patient":
        kept = {name: resource.get(name) for name in ("resourceType", "id", "gender")}
        return _filled(**kept, birthDate=resource.get("birthDate", "")[:4])
    kept = {
        name: one for name, one in resource.items() if name not in ("valueString", "valueCodeableConcept")
    }
    if coding := resource.get("valueCodeableConcept", {}).get("coding"):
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

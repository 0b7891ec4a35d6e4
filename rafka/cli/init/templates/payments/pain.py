"""Reads ISO 20022 credit transfer initiations (pain.001). A file is accepted or refused as a whole."""

import re
from collections import Counter
from decimal import Decimal
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

from lxml import etree
from money import DECIMALS


class BadPayment(Exception):
    """The reason for which nothing is booked."""


class CreditTransfer(NamedTuple):
    debtor: str
    message_id: str
    end_to_end_id: str
    occurrence: int
    """Counts the transfers of a file that agree in the fields above: many have the id NOTPROVIDED."""
    creditor: str
    currency: str
    minor_units: int


def _schema_files() -> dict[str, Path]:
    """Find ISO's schemas in the package sepaxml, and those of your bank in the folder `schemas`."""
    package = find_spec("sepaxml")
    if package is None or package.origin is None:
        raise ImportError("sepaxml is not installed: add Rafka's extra payments")
    folders = [Path(package.origin).with_name("schemas"), Path(__file__).with_name("schemas")]
    return {path.stem: path for folder in folders for path in folder.glob("pain.001*.xsd")}


SCHEMA_FILES = _schema_files()
PARSER = etree.XMLParser(resolve_entities=False, no_network=True, remove_comments=True, remove_pis=True)
IBAN_DIGITS = {code: str(code - ord("A") + 10) for code in range(ord("A"), ord("Z") + 1)}
XmlNode = Any


@cache
def _schema(version: str) -> etree.XMLSchema:
    return etree.XMLSchema(file=str(SCHEMA_FILES[version]))


def _validated(data: bytes) -> XmlNode:
    if not data or data.isspace():
        raise BadPayment("the file is empty")
    try:
        document = etree.fromstring(data.lstrip(), PARSER)
    except etree.XMLSyntaxError as error:
        raise BadPayment(f"it is not well-formed XML: {error.msg}") from None
    if document.getroottree().docinfo.doctype:
        raise BadPayment("it has a DOCTYPE, which no payment file needs")
    version = re.split("[:/]", etree.QName(document).namespace or "")[-1].removesuffix(".xsd")
    if version not in SCHEMA_FILES:
        raise BadPayment(f"its namespace ends in {version!r:.60}, not in {', '.join(sorted(SCHEMA_FILES))}")
    if not (schema := _schema(version)).validate(document):
        breach = schema.error_log[0]
        raise BadPayment(f"line {breach.line}: {re.sub(r'[{][^}]*pain[^}]*[}]', '', breach.message)}")
    return document


def _child(parent: XmlNode, name: str) -> XmlNode:
    return next(parent.iterchildren("{*}" + name), None)


def _account(parent: XmlNode, name: str) -> str:
    """Return an IBAN, or another number together with its bank's code."""
    if (account := _child(parent, f"{name}Acct")) is None:
        raise BadPayment(f"line {parent.sourceline}: there is no {name}Acct")
    number = _child(account, "Id")[0]
    if not number.tag.endswith("}IBAN"):
        agent = _child(parent, f"{name}Agt")
        codes = () if agent is None else agent[0].iter("{*}BIC", "{*}BICFI", "{*}MmbId")
        if (bank := next(iter(codes), None)) is None:
            raise BadPayment(f"line {number.sourceline}: an account without an IBAN needs its bank's code")
        return f"{bank.text}/{number[0].text}"
    iban: str = number.text.upper()
    if int((iban[4:] + iban[:4]).translate(IBAN_DIGITS)) % 97 != 1:
        raise BadPayment(f"line {number.sourceline}: the check digits of {iban} are wrong")
    return iban


def _minor_units(amount: XmlNode) -> int:
    where, currency = f"line {amount.sourceline}", amount.get("Ccy")
    if not amount.tag.endswith("}InstdAmt"):
        raise BadPayment(f"{where}: an EqvtAmt needs an exchange rate, which this ledger does not have")
    if currency not in DECIMALS:
        raise BadPayment(f"{where}: the currency {currency} is not in money.py")
    units = Decimal(amount.text).scaleb(DECIMALS[currency])
    if units <= 0 or units != int(units):
        raise BadPayment(f"{where}: {amount.text.strip()} is no amount that can be paid in {currency}")
    return int(units)


def _check_totals(header: XmlNode, amounts: list[Decimal]) -> None:
    for name, found in (("NbOfTxs", len(amounts)), ("CtrlSum", sum(amounts))):
        if (stated := _child(header, name)) is not None and Decimal(stated.text) != found:
            raise BadPayment(
                f"line {stated.sourceline}: {name} is {stated.text}, but the transfers give {found}"
            )


def transfers_in(data: bytes) -> list[CreditTransfer]:
    """Return the transfers of a file. Raises BadPayment."""
    initiation = _validated(data)[0]
    header, transfers = initiation[0], []
    amounts: list[Decimal] = []
    message_id, seen = header[0].text, Counter[tuple[str, str]]()
    for group in initiation.iterchildren("{*}PmtInf"):
        debtor, first = _account(group, "Dbtr"), len(amounts)
        for one in group.iterchildren("{*}CdtTrfTxInf"):
            amount, name = _child(one, "Amt")[0], _child(one[0], "EndToEndId").text
            seen[debtor, name] += 1
            payee = _account(one, "Cdtr"), amount.get("Ccy"), _minor_units(amount)
            transfers.append(CreditTransfer(debtor, message_id, name, seen[debtor, name], *payee))
            amounts.append(Decimal(amount.text))
        _check_totals(group, amounts[first:])
    _check_totals(header, amounts)
    return transfers

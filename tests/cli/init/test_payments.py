"""The template `payments`. sepaxml writes files for it, and xmlschema says which files are valid."""

import datetime as dt
import json
import re
from collections import Counter
from decimal import Decimal
from io import StringIO
from itertools import islice
from random import Random
from types import SimpleNamespace

import pytest
import xmlschema
from sepaxml import SepaTransfer

from rafka.client.dead_letters.letters import origin_of
from rafka.streams import TestDriver
from tests.cli.init.projects import Demo, blocks, imported, reason_of, written


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with imported(written("payments", tmp_path_factory.mktemp("payments"))) as modules:
        yield modules


@pytest.fixture
def sample(project):
    iban = project.generate.iban
    payees = [("A", iban(2), "EUR", 10_10), ("B", iban(3), "JPY", 500)]
    return project.generate.payment_file("M", iban(1), payees, has_sum=False).decode()


def fed(project, *files):
    driver = TestDriver(project.app.topology)
    for content in files:
        driver.send("payments.files", content if isinstance(content, bytes) else content.encode())
    return driver


def postings(driver):
    return [(one["currency"], one["minor_units"]) for _, one in driver.read("payments.ledger")]


BOOKED = [("EUR", -10_10), ("EUR", 10_10), ("JPY", -500), ("JPY", 500)]
AS_SENT = {
    "crlf": lambda text: text.replace("\n", "\r\n"),
    "cr": lambda text: text.replace("\n", "\r"),
    "one line": lambda text: re.sub(r">\s+<", "><", text),
    "bom": lambda text: text.encode("utf-8-sig"),
    "blank lines first": lambda text: "\r\n\n" + text,
    "no declaration": lambda text: text.partition("\n")[2],
    "utf-16": lambda text: text.replace("UTF-8", "UTF-16").encode("utf-16"),
    "latin-1": lambda text: text.replace("UTF-8", "ISO-8859-1").encode("latin-1"),
    "windows": lambda text: text.replace("UTF-8", "windows-1252").replace("Café", "€").encode("cp1252"),
    "prefix": lambda text: re.sub(r"<(/?)(?=[A-Z])", r"<\1p:", text).replace("xmlns=", "xmlns:p="),
    "comments": lambda text: text.replace("10.10", "1<!-- a -->0.1<?b c?>0").replace(
        "<GrpHdr>", "<GrpHdr><!---->"
    ),
    "cdata": lambda text: text.replace("10.10", "1<![CDATA[0.1]]>&#48;"),
    "padded amounts": lambda text: text.replace("10.10", "\n +010.10000 ").replace(">500<", ">500.00<"),
    "control sum": lambda text: text.replace("</NbOfTxs>", "</NbOfTxs><CtrlSum>510.1</CtrlSum>"),
    "lower case": lambda text: text.replace("TEST0", "test0"),
}


@pytest.mark.parametrize("form", AS_SENT)
def test_a_file_is_booked_once_however_it_was_saved(project, sample, form):
    driver = fed(project, AS_SENT[form](sample))
    assert postings(driver) == BOOKED
    driver.send("payments.files", sample.encode())
    assert (postings(driver), len(driver.read("payments.repeats"))) == ([], 2)


EQUIVALENT = '<EqvtAmt><Amt Ccy="JPY">500</Amt><CcyOfTrf>EUR</CcyOfTrf></EqvtAmt>'
MISTAKES = [
    ("</Document>", "", "not well-formed"),
    ("<Document", '<!DOCTYPE d [<!ENTITY e "x">]><Document', "DOCTYPE"),
    ("pain.001.001.09", "pain.008.001.02", "namespace ends in 'pain.008.001.02'"),
    (" xmlns=", " id=", "namespace ends in ''"),
    ("UTF-8", "US-ASCII", "not well-formed"),
    ("10.10", "10,10", "line 15: Element 'InstdAmt': '10,10' is not a valid"),
    ("10.10", "1e3", "not a valid"),
    ("10.10", "-10.10", "minimum"),
    ("10.10", "0.00", "0.00 is no amount"),
    ("10.10", "10.105", "10.105 is no amount that can be paid in EUR"),
    (">500<", ">500.5<", "500.5 is no amount that can be paid in JPY"),
    ("JPY", "XYZ", "XYZ is not in money.py"),
    ('<InstdAmt Ccy="JPY">500</InstdAmt>', EQUIVALENT, "exchange rate"),
    ("00000003", "00000004", "check digits"),
    ("<NbOfTxs>2", "<NbOfTxs>3", "NbOfTxs is 3, but the transfers give 2"),
    ("</NbOfTxs>", "</NbOfTxs><CtrlSum>510.11</CtrlSum>", "CtrlSum is 510.11, but the transfers give 510.10"),
    ("</PmtMtd>", "</PmtMtd><NbOfTxs>1</NbOfTxs>", "NbOfTxs is 1"),
    ("<CdtrAcct>.*", "", "there is no CdtrAcct"),
    ("<IBAN>XX..TEST00000003</IBAN>", "<Othr><Id>7</Id></Othr>", "needs its bank's code"),
    ("(?s).*", "", "the file is empty"),
]


@pytest.mark.parametrize(("old", "new", "reason"), MISTAKES)
def test_a_file_with_a_mistake_books_nothing_and_is_kept_with_the_reason(project, sample, old, new, reason):
    broken = re.sub(old, new, sample).encode()
    driver = fed(project, broken, sample)
    (letter,) = driver.records("payments.dlq", "bytes")
    assert (letter.value, postings(driver)) == (broken, BOOKED)
    assert reason in reason_of(letter)
    assert driver.query("notices", "payments.dlq")[0].value == {
        "count": 1,
        "latest": [[0, reason_of(letter)]],
    }


def test_equal_transfers_without_ids_are_all_booked_and_a_changed_one_is_not(project):
    iban, file = project.generate.iban, project.generate.payment_file
    twice = [("NOTPROVIDED", iban(2), "EUR", 5)] * 2
    changed = [twice[0], ("NOTPROVIDED", iban(2), "EUR", 6)]
    driver = fed(project, file("M", iban(1), twice), file("M", iban(1), changed), file("M", iban(3), twice))
    assert postings(driver) == [("EUR", -5), ("EUR", 5)] * 4
    assert ["already booked" in reason_of(one) for one in driver.records("payments.dlq", "bytes")] == [True]


@pytest.mark.parametrize("name", ["NOTPROVIDED", "INVOICE"])
def test_a_file_that_is_sent_again_with_other_transfers_is_refused_as_a_whole(project, name):
    iban, file = project.generate.iban, project.generate.payment_file
    added, *booked = [(name, iban(number), "EUR", cents) for number, cents in [(9, 5), (2, 10), (3, 20)]]
    versions = [booked, [added, *booked], booked[1:], booked[::-1]]
    driver = fed(project, *(file("M", iban(1), payees) for payees in versions))
    assert [cents for _, cents in postings(driver)] == [-10, 10, -20, 20]
    letters = driver.records("payments.dlq", "bytes")
    assert [origin_of(letter.headers)[:3] for letter in letters] == [
        ("payments.files", 0, 1),
        ("payments.files", 0, 2),
    ]
    assert len(driver.read("payments.repeats")) == 2


def bank(bic="", member="", system=""):
    clearing = f"<ClrSysId><Cd>{system}</Cd></ClrSysId>" * bool(system) + f"<MmbId>{member}</MmbId>"
    codes = f"<BICFI>{bic}</BICFI>" * bool(bic) + f"<ClrSysMmbId>{clearing}</ClrSysMmbId>" * bool(member)
    return f"<FinInstnId>{codes}</FinInstnId>"


@pytest.mark.parametrize(
    ("agent", "number", "name"),
    [
        (bank("TESTGB22", "200000"), "<Id>12345678</Id>", "GB/200000/12345678"),
        (bank("TESTGB22", "209999"), "<Id>12345678</Id>", "GB/209999/12345678"),
        (bank("", "20-00-00", "GBDSC"), "<Id>1234 5678</Id>", "GB/200000/12345678"),
        (bank("", "200000", "AUBSB"), "<Id>12345678</Id>", "AU/200000/12345678"),
        (bank("TESTGB22XXX"), "<Id>7</Id><SchmeNm><Cd>BBAN</Cd></SchmeNm>", "TESTGB22/7"),
        (bank("TESTSE22"), "<Id>7</Id><SchmeNm><Prtry>BGNR</Prtry></SchmeNm>", "TESTSE22/7/scheme=BGNR"),
        (bank("TESTJP22") + "<BrnchId><Id>001</Id></BrnchId>", "<Id>7/1</Id>", "TESTJP22/7%2F1/branch=001"),
        (bank("TESTDEFF"), "<Id>DE89 3704 0044 0532 0130 00</Id>", "DE89370400440532013000"),
        (bank("", "200000"), "<Id>7</Id>", None),
        (bank("TESTGB22"), "<Id>NOTPROVIDED</Id>", None),
    ],
)
def test_an_account_without_an_iban_has_one_name_that_no_other_has(project, sample, agent, number, name):
    content = re.sub("<DbtrAgt>.*</DbtrAgt>", f"<DbtrAgt>{agent}</DbtrAgt>", sample)
    driver = fed(project, re.sub("<IBAN>XX..TEST00000001</IBAN>", f"<Othr>{number}</Othr>", content))
    debtors = {account for account, posting in driver.read("payments.ledger") if posting["minor_units"] < 0}
    assert (debtors, len(driver.read("payments.dlq", "bytes"))) == (({name}, 0) if name else (set(), 1))


def test_the_ledger_has_the_control_sum_of_each_invented_file_once(project):
    files = dict(islice(project.generate.traffic(Random(1), "run"), 24))
    driver = fed(project, *files.values())
    booked = Counter()
    for _, posting in driver.read("payments.ledger"):
        amount = Decimal(posting["minor_units"]).scaleb(-project.money.DECIMALS[posting["currency"]])
        booked[posting["transfer"][1]] += max(amount, 0)
    refused = [content for _, content in driver.read("payments.dlq", "bytes")]
    assert [name for name in files if files[name] in refused] == [
        "run-4.xml",
        "run-6-changed.xml",
        "run-14.xml",
        "run-16-changed.xml",
    ]
    header = re.compile(rb"<MsgId>(.*?)<.*?<CtrlSum>(.*?)<", re.S)
    stated = dict(header.search(content).groups() for content in files.values() if content not in refused)
    assert dict(booked) == {name.decode(): Decimal(total.decode()) for name, total in stated.items()}


def test_the_page_names_a_refused_file_and_balances_without_the_list_of_accounts(project, sample):
    driver = fed(project, sample.replace("JPY", "MXN"))
    driver.send("payments.files", b"<", headers=[("file", b"monday.xml")])
    page = project.dashboard.draw(
        lambda name: {} if name == "accounts" else {row.key: row.value for row in driver.query(name)}
    )
    assert "monday.xml: it is not well-formed" in page
    assert "<td>MXN<td>2<td>500.00<td>500.00<td>0.00" in page


def test_the_page_begins_with_the_note_that_a_list_is_cut(project, monkeypatch):
    rows = json.dumps([{"key": str(number), "value": 0} for number in range(project.page.ROWS_MAX)])
    opener = SimpleNamespace(open=lambda *_, **__: StringIO(rows))
    monkeypatch.setattr(project.page, "build_opener", lambda _: opener)
    body = project.page._body(lambda store: f"{len(store('accounts'))} rows", "http://127.0.0.1")
    assert body == "<p>This page has only the first 10,000 rows of the store accounts.</p>10000 rows"


def test_the_largest_amounts_are_summed_exactly(project, sample):
    largest = sample.replace("10.10", "9" * 18)
    driver = fed(project, largest, largest.replace(">M<", ">N<"))
    assert driver.query("accounts", f"EUR {project.generate.iban(2)}")[0].value["credits"] == 200 * (
        10**18 - 1
    )


def test_an_account_without_an_iban_is_named_with_its_bank(project, sample):
    domestic = re.sub("<IBAN>XX..TEST00000001</IBAN>", "<Othr><Id>7</Id></Othr>", sample)
    assert fed(project, domestic).read("payments.ledger")[0][0] == "TESTXX20/7"


@pytest.mark.parametrize("version", ["03", "09", "10", "11"])
@pytest.mark.parametrize("batch", [True, False])
def test_the_files_of_sepaxml_are_booked_as_it_meant_them(project, version, batch):
    iban, chance, expected = project.generate.iban, Random(version), Counter()
    debtor = {"name": "Invented", "IBAN": iban(0), "BIC": "TESTXX20", "batch": batch, "currency": "EUR"}
    transfer = SepaTransfer(debtor, schema=f"pain.001.001.{version}")
    for number in range(10):
        cents, day = chance.randint(1, 10**10), dt.date(2030, 1, 1 + number % 3)
        payee = {"name": "Åse & <Co>", "IBAN": iban(1 + number % 4), "BIC": "TESTXX20", "description": "tea"}
        transfer.add_payment(payee | {"amount": cents, "execution_date": day})
        expected.update({payee["IBAN"]: cents, iban(0): -cents})
    found = Counter()
    content = transfer.export(validate=False)
    for account, posting in fed(project, content).read("payments.ledger"):
        found[account] += posting["minor_units"]
    assert dict(found) == dict(expected)
    assert -found[iban(0)] == 100 * Decimal(re.search(rb"<CtrlSum>(.*?)<", content)[1].decode())


def test_xmlschema_agrees_on_invented_files_and_on_each_line_that_they_may_lack(project, sample):
    judge = xmlschema.XMLSchema(project.pain.SCHEMA_FILES["pain.001.001.09"])
    judge.validate(sample)
    lines = sample.splitlines(keepends=True)
    for at in (at for at, line in enumerate(lines) if "</" in line and not line.strip().startswith("</")):
        lacking = "".join(lines[:at] + lines[at + 1 :])
        reasons = [reason_of(one) for one in fed(project, lacking).records("payments.dlq", "bytes")]
        assert any("Element" in one for one in reasons) != judge.is_valid(lacking), lines[at]


@pytest.mark.long
@pytest.mark.services
def test_the_demo_balances_and_satisfies_an_auditor(tmp_path):
    with Demo(written("payments", tmp_path), "--per-second", "5") as demo:
        demo.shows("Set aside", lambda rows: {"payments.dlq", "payments.repeats"} <= {row[0] for row in rows})
        demo.shows("Trial balance", lambda rows: rows and not any(row[4].strip("0.") for row in rows))
        verdicts = demo.shell("".join(blocks(tmp_path, "sh")[1:])).splitlines()
        assert [line.partition(" ")[0] for line in verdicts] == ["valid:", "valid:"]

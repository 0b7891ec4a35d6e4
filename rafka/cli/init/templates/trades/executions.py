"""Takes fills, corrections and busts from the execution reports of FIX 4.2 and later."""

import re
from decimal import Context, Decimal
from typing import NamedTuple

from fix import BadReport, FixFields, messages_in

SEPARATOR = "|"
"""Between the account, the instrument and the currency in the name of a position."""
EXACT = Context(prec=120)
"""Wide enough that no sum of products of such numbers is rounded."""
NUMBER = re.compile(r"-?(\d{1,20}(\.\d{0,20})?|\.\d{1,20})")
SIGNS = {"1": "", "3": "", "2": "-", "4": "-", "5": "-", "6": "-"}
"""By Side: buy and buy minus; sell, sell plus, sell short and sell short exempt."""
ONE_FOR_A_SYMBOL = ("", "NONE", "CS", "ETF", "MF", "FOR", "FXSPOT")
"""The SecurityTypes in which a symbol is one instrument: shares, funds and currencies."""
PUT_OR_CALL = {"OP": "0", "OC": "1"}
"""PutOrCall, by the beginning of the CFICode."""
PRICE_SCALES = {"1": -2, "2": 0}
"""Powers of ten, by PriceType: a percentage of the face value, as for bonds, and a price per unit."""
KINDS = {"1": "fill", "2": "fill", "F": "fill", "G": "correction", "H": "bust"}
KINDS_OF_4_2 = {"1": "bust", "2": "correction", "3": None}
"""By ExecTransType, which comes before ExecType. 3 is an answer to a request for the status."""


class TradeReport(NamedTuple):
    name: str
    """Its sender and its ExecID."""
    sent: str
    """The time at which it was first sent, and its sequence number. These texts sort in the order of sending."""
    kind: str
    refers_to: str
    order: str
    """The order's id and the time of the trade, which tell a repeat from an ExecID that is used again."""
    position: str = ""
    quantity: str = ""
    """Negative for a sale. A bust has no position, quantity or price."""
    price: str = ""


def _required(fields: FixFields, tag: str, name: str) -> str:
    if not (value := fields.get(tag)):
        raise BadReport(f"it lacks {name} ({tag})")
    return value


def _number(fields: FixFields, tag: str, name: str) -> str:
    if not NUMBER.fullmatch(value := _required(fields, tag, name)):
        raise BadReport(f"its {name} ({tag}) is {value!r:.50}, which is no number")
    return f"{Decimal(value).normalize(EXACT):f}"


def _price(fields: FixFields) -> str:
    """Return the price of one unit of the quantity."""
    if (kind := fields.get("423", "2")) not in PRICE_SCALES:
        raise BadReport(f"its PriceType (423) is {kind!r:.10}, which is neither per unit nor a percentage")
    return f"{Decimal(_number(fields, '31', 'LastPx')).scaleb(PRICE_SCALES[kind], EXACT):f}"


def _instrument(fields: FixFields) -> str:
    """Return the symbol, with what tells this instrument from others of that symbol."""
    if (symbol := fields.get("55")) in (None, "", "[N/A]"):
        symbol = _required(fields, "48", "Symbol (55) and SecurityID")
    code = fields.get("461", "")  # some venues send the CFICode in place of SecurityType and PutOrCall
    side = fields.get("201") or PUT_OR_CALL.get(code[:2], "")
    strike = _number(fields, "202", "StrikePrice") if fields.get("202") else ""
    coupon = _number(fields, "223", "CouponRate") if fields.get("223") else ""
    terms = [*(fields.get(tag, "") for tag in ("65", "200", "205", "541")), side, strike, coupon]
    is_one_of_many = fields.get("167", "") not in ONE_FOR_A_SYMBOL or code.startswith(("F", "O", "D"))
    if is_one_of_many and not fields.keys() & {"200", "541"} and fields.get("48", symbol) != symbol:
        terms.append(fields["48"])  # some venues have one symbol for all maturities
    return " ".join(filter(None, [symbol, *terms]))


def _fill(fields: FixFields) -> tuple[str, str, str]:
    if fields.get("442") == "3":
        raise BadReport("it is a multileg trade as a whole, and only legs are booked")
    if (side := _required(fields, "54", "Side")) not in SIGNS:
        raise BadReport(f"its Side (54) is {side!r:.10}, which is neither a buy nor a sale")
    if (quantity := _number(fields, "32", "LastQty")) == "0" or quantity.startswith("-"):
        raise BadReport(f"its LastQty (32) is {quantity}")
    position = SEPARATOR.join((fields.get("1", ""), _instrument(fields), fields.get("15", "")))
    return position, SIGNS[side] + quantity, _price(fields)


def _report(fields: FixFields, kind: str) -> TradeReport:
    sender = "/".join(filter(None, (_required(fields, "49", "SenderCompID"), fields.get("115"))))
    return TradeReport(
        f"{sender} {_required(fields, '17', 'ExecID')}",
        f"{fields.get('122') or fields.get('52', '')} {fields.get('34', ''):0>12}",
        kind,
        "" if kind == "fill" else f"{sender} {_required(fields, '19', 'ExecRefID')}",
        f"{fields.get('37')} {fields.get('60')}",
        *(() if kind == "bust" else _fill(fields)),
    )


def reports_in(text: str, *, is_enclosed: bool = False) -> list[TradeReport]:
    """Return those messages of a log's entry that change a position. Raises BadReport."""
    reports = []
    for fields in messages_in(text):
        if fields.get("35") == "n" and "8=FIX" in fields.get("213", "") and not is_enclosed:
            reports += reports_in(fields["213"], is_enclosed=True)  # as in some venues' drop copies
        elif fields.get("35") == "AE":
            raise BadReport("it is a trade capture report, and only execution reports are booked")
        elif _required(fields, "35", "MsgType") == "8":
            kind = KINDS.get(_required(fields, "150", "ExecType"))
            if kind := KINDS_OF_4_2.get(fields.get("20", ""), kind):
                reports.append(_report(fields, kind))
    return reports

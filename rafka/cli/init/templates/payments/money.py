"""An amount is a whole number of its currency's minor unit, such as cents. It is never a float."""

DECIMALS = {
    **dict.fromkeys(["ISK", "JPY", "KRW"], 0),
    **dict.fromkeys(["AUD", "CAD", "CHF", "CNY", "CZK", "DKK", "EUR", "GBP", "HKD", "HUF"], 2),
    **dict.fromkeys(["INR", "NOK", "NZD", "PLN", "RON", "SEK", "SGD", "USD", "ZAR"], 2),
    **dict.fromkeys(["BHD", "JOD", "KWD", "OMR", "TND"], 3),
}
"""The currencies that are booked, with their decimal places by ISO 4217."""


def written(minor_units: int, currency: str) -> str:
    """Return an amount as a number with its decimal point."""
    places = DECIMALS[currency]
    whole, fraction = divmod(abs(minor_units), 10**places)
    return "-" * (minor_units < 0) + str(whole) + (f".{fraction:0{places}}" if places else "")

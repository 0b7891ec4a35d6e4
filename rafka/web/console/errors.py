"""Turns exceptions into the console's error pages, with an HTTP status and a message for the user."""

from starlette.responses import Response

from rafka.client.errors import (
    AuthenticationFailed,
    BrokerError,
    HandshakeRefused,
    NotAuthorized,
    NotThere,
    TimedOut,
    Unanswered,
    Unsupported,
    is_retriable,
    meaning,
)
from rafka.core.errors import ErrorCode
from rafka.formats.http_error import HttpError
from rafka.web.console.page import PageError, PageRequest

TITLES = {403: "Not allowed", 404: "Not found", 501: "Not supported", 503: "Not available"}
MISSING = (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)


def explained(error: Exception) -> PageError:
    """Return an error with its HTTP status, in words for a person."""
    match error:
        case HttpError():
            return PageError(str(error), 503 if error.status >= 500 else error.status)
        case HandshakeRefused():
            return PageError(f"The console cannot connect to the cluster: {error}", 503)
        case NotAuthorized() | AuthenticationFailed():
            return PageError(str(error), 403)
        case BrokerError():
            is_missing = isinstance(error, NotThere) or error.code in MISSING
            status = 404 if is_missing else 503 if is_retriable(error) else 400
            return PageError(f"{error.about}: {error.message or meaning(error.raw_code)}", status)
        case Unanswered() | TimedOut():
            return PageError(
                f"The cluster does not answer: {error}. Check that its brokers are running.", 503
            )
        case Unsupported():
            return PageError(f"This cluster lacks a request that the page needs: {error}", 501)
        case _:
            return PageError(str(error))


def error_page(page: PageRequest, error: Exception) -> Response:
    """Return the page for an error, or only the message if a script asks."""
    problem = explained(error)
    title = TITLES.get(problem.status, "That did not work")
    template = "problem.html" if page.is_fragment else "error.html"
    return page.render(template, problem.status, title=title, problem=str(problem))

"""Error responses for forwarded requests that the active controller has not decided.

Source: `AbstractRequest.getErrorResponse` of Kafka's requests.
"""

from typing import Any

from rafka.core.api_rules import ONE_ERROR, RULES
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.node.routing.refusals import ErrorResults


def unanswered(api_key: int, version: int, request: Any, code: ErrorCode) -> Message:
    """Return a response that reports `code` for every item of a request."""
    rule = RULES[api_key]
    response: Any = rule.api.response()
    if rule.has(ONE_ERROR):
        response.error_code = code
        if hasattr(response, "error_message"):
            response.error_message = None
    else:
        response = ErrorResults(api_key, version, code).response(request)
    return response  # type: ignore[no-any-return]  # of the class that the key names

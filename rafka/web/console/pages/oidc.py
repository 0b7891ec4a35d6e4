"""Login at an OpenID provider: the authorization code flow with PKCE.

The console trusts no claim. It logs in to the brokers with the access token, and they verify it. An unfinished login
is kept in a cookie, so it costs the console no memory.
Sources: RFC 6749, RFC 7636, RFC 9207, OpenID Connect Discovery.
"""

import json
import re
import secrets
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from functools import partial
from hashlib import sha256
from math import inf
from typing import Any
from urllib.parse import quote, unquote, urlencode

from starlette.responses import RedirectResponse, Response

from rafka.client.errors import AuthenticationFailed
from rafka.web.clients import Login
from rafka.web.console.page import ConsoleState, PageError, PageRequest
from rafka.web.console.pages.login import entered
from rafka.web.console.rendering import url
from rafka.web.console.services import request_json
from rafka.web.console.sessions import SessionGrant
from rafka.web.console.settings import OidcSettings

SERVICE = "The OpenID provider"
LOGIN_S = 600
"""How long the user has to complete a login at the provider."""
DISCOVERY_S = 300
"""How long the provider's discovery document is cached."""


async def begin(page: PageRequest) -> Response:
    """Send the browser to the provider."""
    oidc = _settings(page)
    state = secrets.token_urlsafe()
    verifier = secrets.token_urlsafe()
    query = {
        **_callback(page),
        "client_id": oidc.client_id,
        "response_type": "code",
        "scope": oidc.scope,
        "state": state,
        "code_challenge": urlsafe_b64encode(sha256(verifier.encode()).digest()).rstrip(b"="),
        "code_challenge_method": "S256",
    }
    endpoint = (await _provider(page.state, oidc))["authorization_endpoint"]
    response = RedirectResponse(f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query)}", 303)
    pending = f"{state}:{verifier}:{quote(page.text('next'), safe='')[:3000]}"
    response.set_cookie(
        f"{page.cookie_name}-oidc", pending, LOGIN_S, httponly=True, secure=page.request.url.is_secure
    )
    return response


async def finish(page: PageRequest) -> Response:
    """Exchange the provider's code for a token, and start a session."""
    oidc = _settings(page)
    # The cookie holds "state:verifier:target". The added colons make a missing cookie unpack to empty strings.
    state, verifier, target, *_ = f"{page.request.cookies.get(f'{page.cookie_name}-oidc', '')}::".split(":")
    if not state or not secrets.compare_digest(state.encode(), page.text("state").encode()):
        raise PageError("This login was not started in this browser, or took too long. Log in again.", 403)
    _check_issuer(oidc, page.text("iss"), 403)
    if error := page.text("error"):
        raise PageError(f"{SERVICE} refuses: {page.text('error_description') or error}", 403)
    form = {"grant_type": "authorization_code", "code": page.text("code"), "code_verifier": verifier}
    grant = await _grant(page.state, oidc, form | _callback(page))
    session = await page.state.sessions.open(grant)
    response = entered(page, session, unquote(target))
    response.delete_cookie(f"{page.cookie_name}-oidc")
    return response


async def _grant(state: ConsoleState, oidc: OidcSettings, form: dict[str, str]) -> SessionGrant:
    """Ask the provider for a token. Raises PageError."""
    provider, began = await _provider(state, oidc), time.monotonic()
    fields, basic = _client_login(oidc, provider)
    match await _request(oidc, "POST", provider["token_endpoint"], data=form | fields, auth=basic):
        case {"access_token": str(token), **others} if token:
            login, life_s = Login(_name(token), token=token), str(others.get("expires_in"))
        case _:
            raise PageError(f"{SERVICE} has sent no access token.", 503)
    refresh = others.get("refresh_token") or form.get("refresh_token")  # not every provider replaces it
    return SessionGrant(
        state.settings.access.as_user(login),
        login,
        began + int(life_s) if re.fullmatch("[0-9]{1,9}", life_s) else inf,
        partial(_renewed, state, oidc, str(refresh)) if refresh else None,
    )


async def _renewed(state: ConsoleState, oidc: OidcSettings, refresh: str) -> SessionGrant:
    """Exchange a refresh token for a new grant. Raises AuthenticationFailed if the provider refuses the token."""
    form = {"grant_type": "refresh_token", "refresh_token": refresh}
    try:
        return await _grant(state, oidc, form)
    except PageError as error:
        if error.status == 400:
            raise AuthenticationFailed(str(error)) from error
        raise


def _settings(page: PageRequest) -> OidcSettings:
    if page.settings.oidc is None:
        raise PageError("Start the console with --oidc-issuer for this login.", 404)
    return page.settings.oidc


def _callback(page: PageRequest) -> dict[str, str]:
    return {"redirect_uri": str(page.request.base_url).rstrip("/") + url("/login/oidc/callback")}


def _client_login(
    oidc: OidcSettings, provider: dict[str, Any]
) -> tuple[dict[str, str], tuple[str, str] | None]:
    """Return the form fields or the Basic login that identify the console. A request may use only one of the two."""
    if not oidc.client_secret:
        return {"client_id": oidc.client_id}, None
    methods = provider.get("token_endpoint_auth_methods_supported")
    if not isinstance(methods, list) or not methods or "client_secret_basic" in methods:
        return {}, (quote(oidc.client_id, safe=""), quote(oidc.client_secret, safe=""))
    if "client_secret_post" in methods:
        return {"client_id": oidc.client_id, "client_secret": oidc.client_secret}, None
    raise PageError(
        f"{SERVICE} takes no client secret: unset RAFKA_OIDC_CLIENT_SECRET, for a public client.", 503
    )


async def _provider(state: ConsoleState, oidc: OidcSettings) -> dict[str, Any]:
    """Return the provider's discovery document. Raises PageError."""
    if (cached := state.providers.get(oidc.issuer)) is not None:
        return cached
    document = await _request(oidc, "GET", f"{oidc.issuer.rstrip('/')}/.well-known/openid-configuration")
    schemes = ("https://",) if oidc.issuer.startswith("https:") else ("https://", "http://")
    for name in ("authorization_endpoint", "token_endpoint"):
        if not isinstance(document, dict) or not str(document.get(name)).startswith(schemes):
            raise PageError(f"{SERVICE} names no {name} with {schemes[-1]}: check --oidc-issuer.", 503)
    _check_issuer(oidc, document.get("issuer"), 503)
    state.providers.put(oidc.issuer, document, 0, DISCOVERY_S)
    return dict(document)


def _check_issuer(oidc: OidcSettings, named: object, status: int) -> None:
    """Raise PageError with `status` if the provider has named an issuer other than the configured one."""
    if named and str(named).rstrip("/") != oidc.issuer.rstrip("/"):
        raise PageError(f"{SERVICE} calls itself {named!s:.200}, which --oidc-issuer does not name.", status)


async def _request(oidc: OidcSettings, method: str, address: str, **options: Any) -> Any:
    return await request_json(
        SERVICE, method, address, tls=oidc.tls, proxy=oidc.proxy, ca_option="--oidc-ca", **options
    )


def _name(token: str) -> str:
    """Return the name to show for a token."""
    with suppress(ValueError, LookupError, AttributeError):
        claims = json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))
        return str(claims.get("preferred_username") or claims["sub"])
    return f"token {sha256(token.encode()).hexdigest()[:8]}"

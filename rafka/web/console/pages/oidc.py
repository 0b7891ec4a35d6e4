"""Login at an OpenID provider: the authorization code flow with PKCE.

The console trusts no claim. It logs in to the brokers with the access token, and they verify it. An unfinished login
is kept in a cookie, so it costs the console no memory.
Sources: RFC 6749, RFC 7636, OpenID Connect Discovery.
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
from urllib.parse import quote, unquote, urlencode

from starlette.responses import RedirectResponse, Response

from rafka.client.errors import AuthenticationFailed
from rafka.web.clients import ClusterAccess, Login
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.pages.login import entered
from rafka.web.console.services import request_json
from rafka.web.console.sessions import SessionGrant
from rafka.web.console.settings import OidcSettings

SERVICE = "The login provider"
LOGIN_S = 600


async def begin(page: PageRequest) -> Response:
    """Send the browser to the provider."""
    oidc, state, verifier = _settings(page), secrets.token_urlsafe(), secrets.token_urlsafe()
    query = {
        **_client(page, oidc),
        "response_type": "code",
        "scope": oidc.scope,
        "state": state,
        "code_challenge": urlsafe_b64encode(sha256(verifier.encode()).digest()).rstrip(b"="),
        "code_challenge_method": "S256",
    }
    endpoint = await _endpoint(oidc, "authorization_endpoint")
    response = RedirectResponse(f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query)}", 303)
    pending = f"{state}:{verifier}:{quote(page.text('next'), safe='')[:3000]}"
    response.set_cookie(
        f"{page.cookie_name}-oidc", pending, LOGIN_S, httponly=True, secure=page.request.url.is_secure
    )
    return response


async def finish(page: PageRequest) -> Response:
    """Exchange the provider's code for a token, and start a session."""
    oidc = _settings(page)
    state, verifier, target, *_ = f"{page.request.cookies.get(f'{page.cookie_name}-oidc', '')}::".split(":")
    if not state or not secrets.compare_digest(state.encode(), page.text("state").encode()):
        raise PageError("This login was not started in this browser, or took too long. Log in again.", 403)
    if error := page.text("error"):
        raise PageError(f"{SERVICE} refuses: {page.text('error_description') or error}", 403)
    form = {"grant_type": "authorization_code", "code": page.text("code"), "code_verifier": verifier}
    grant = await _grant(oidc, page.settings.access, form | _client(page, oidc))
    session = await page.state.sessions.open(grant)
    response = entered(page, session, unquote(target))
    response.delete_cookie(f"{page.cookie_name}-oidc")
    return response


async def _grant(oidc: OidcSettings, access: ClusterAccess, form: dict[str, str]) -> SessionGrant:
    """Ask the provider for a token. Raises PageError."""
    basic = (
        (quote(oidc.client_id, safe=""), quote(oidc.client_secret, safe="")) if oidc.client_secret else None
    )
    endpoint, began = await _endpoint(oidc, "token_endpoint"), time.monotonic()
    match await request_json(SERVICE, "POST", endpoint, data=form, auth=basic):
        case {"access_token": str(token), **others} if token:
            login, life_s = Login(_name(token), token=token), str(others.get("expires_in"))
        case _:
            raise PageError(f"{SERVICE} has sent no access token.", 503)
    refresh = others.get("refresh_token") or form.get("refresh_token")  # not every provider replaces it
    return SessionGrant(
        access.as_user(login),
        login,
        began + int(life_s) if re.fullmatch("[0-9]{1,9}", life_s) else inf,
        partial(_renewed, oidc, access, str(refresh)) if refresh else None,
    )


async def _renewed(oidc: OidcSettings, access: ClusterAccess, refresh: str) -> SessionGrant:
    form = {"grant_type": "refresh_token", "refresh_token": refresh, "client_id": oidc.client_id}
    try:
        return await _grant(oidc, access, form)
    except PageError as error:
        if error.status == 400:
            raise AuthenticationFailed(str(error)) from error
        raise


def _settings(page: PageRequest) -> OidcSettings:
    if page.settings.oidc is None:
        raise PageError("Start the console with --oidc-issuer for this login.", 404)
    return page.settings.oidc


def _client(page: PageRequest, oidc: OidcSettings) -> dict[str, str]:
    return {"client_id": oidc.client_id, "redirect_uri": f"{page.request.base_url}login/oidc/callback"}


async def _endpoint(oidc: OidcSettings, name: str) -> str:
    found = await request_json(SERVICE, "GET", f"{oidc.issuer.rstrip('/')}/.well-known/openid-configuration")
    if not isinstance(found, dict) or name not in found:
        raise PageError(f"{SERVICE} names no {name}: check --oidc-issuer.", 503)
    return str(found[name])


def _name(token: str) -> str:
    """Return the name to show for a token."""
    with suppress(ValueError, LookupError, AttributeError):
        claims = json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))
        return str(claims.get("preferred_username") or claims["sub"])
    return f"token {sha256(token.encode()).hexdigest()[:8]}"

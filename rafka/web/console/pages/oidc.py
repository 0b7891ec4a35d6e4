"""Login at an OpenID provider: the authorization code flow with PKCE.

The console trusts no claim. It logs in to the brokers with the access token, and they verify it. An unfinished login
is kept in a cookie, so it costs the console no memory.
Sources: RFC 6749, RFC 7636, OpenID Connect Discovery.
"""

import json
import secrets
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from hashlib import sha256
from urllib.parse import quote, unquote, urlencode

from starlette.responses import RedirectResponse, Response

from rafka.web.clients import Login
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.pages.login import entered
from rafka.web.console.services import request_json
from rafka.web.console.sessions import SESSION_S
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
    """Exchange the provider's code for a token, and start a session that lasts as long as the token."""
    oidc = _settings(page)
    state, verifier, target, *_ = f"{page.request.cookies.get(f'{page.cookie_name}-oidc', '')}::".split(":")
    if not state or not secrets.compare_digest(state.encode(), page.text("state").encode()):
        raise PageError("This login was not started in this browser, or took too long. Log in again.", 403)
    if error := page.text("error"):
        raise PageError(f"{SERVICE} refuses: {page.text('error_description') or error}", 403)
    grant = {"grant_type": "authorization_code", "code": page.text("code"), "code_verifier": verifier}
    basic = (
        (quote(oidc.client_id, safe=""), quote(oidc.client_secret, safe="")) if oidc.client_secret else None
    )
    endpoint = await _endpoint(oidc, "token_endpoint")
    match await request_json(SERVICE, "POST", endpoint, data=grant | _client(page, oidc), auth=basic):
        case {"access_token": str(token), **others} if token:
            login, life_s = Login(_name(token), token=token), others.get("expires_in")
        case _:
            raise PageError(f"{SERVICE} has sent no access token.", 503)
    access = page.settings.access.as_user(login)
    session = await page.state.sessions.open(access, login, life_s if isinstance(life_s, int) else SESSION_S)
    response = entered(page, session, unquote(target))
    response.delete_cookie(f"{page.cookie_name}-oidc")
    return response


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

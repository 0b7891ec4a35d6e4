"""Login with the name and password of one of the brokers' users."""

import re

import attrs
from starlette.responses import RedirectResponse, Response

from rafka.client.errors import AuthenticationFailed
from rafka.client.security import properties
from rafka.client.security.settings import MECHANISMS, OAUTHBEARER, ClientSecurity
from rafka.core.errors import RafkaError
from rafka.web.clients import Login
from rafka.web.console.errors import explained
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.rendering import url
from rafka.web.console.sessions import ConsoleSession, SessionGrant

PASSWORD_MECHANISMS = [name for name in reversed(MECHANISMS) if name != OAUTHBEARER]
"""The strongest comes first, and PLAIN last: by default a listener offers only SCRAM."""


async def form(page: PageRequest, problem: PageError | None = None) -> Response:
    """Show the form, unless no login is needed."""
    if page.login is not None and not (problem and page.settings.needs_login):
        return RedirectResponse(local_path(page.text("next")), 303)
    security = page.settings.access.security
    chosen = page.text("mechanism") or (
        PASSWORD_MECHANISMS[0] if security.needs_token else security.mechanism
    )
    status = 200 if problem is None else problem.status
    return page.render(
        "access/login.html", status, problem=problem, mechanisms=PASSWORD_MECHANISMS, mechanism=chosen
    )


async def log_in(page: PageRequest) -> Response:
    """Start a session if a broker accepts the password."""
    login = Login(page.text("user"), page.text("password"))
    if not page.settings.needs_login or not (login.user and login.password):
        return await form(page, PageError("Enter a user and a password."))
    access = page.settings.access
    try:
        access = access.as_user(login)
        mechanism = {properties.MECHANISM: page.choice("mechanism", PASSWORD_MECHANISMS)}
        access = attrs.evolve(access, security=ClientSecurity(access.security, mechanism))
        session = await page.state.sessions.open(SessionGrant(access, login))
    except RafkaError as error:
        # Other refusals, such as that of a mechanism, come with advice of their own.
        is_wrong = isinstance(error, AuthenticationFailed) and access.security.advice in str(error)
        return await form(page, PageError("Wrong user or password.", 403) if is_wrong else explained(error))
    if page.login is not None:  # another tab has logged in since this form was loaded
        await page.state.sessions.close(page.login)
    return entered(page, session, page.text("next"))


async def log_out(page: PageRequest) -> Response:
    """End the session."""
    if page.settings.needs_login and page.login is not None:
        await page.state.sessions.close(page.login)
    response = RedirectResponse(url("/login"), 303)
    response.delete_cookie(page.cookie_name, url("/"))
    return response


def entered(page: PageRequest, session: ConsoleSession, target: str) -> Response:
    """Give the browser its session, and send it to the page that it had asked for."""
    response = RedirectResponse(local_path(target), 303)
    is_secure = page.request.url.is_secure
    response.set_cookie(page.cookie_name, session.cookie, path=url("/"), httponly=True, secure=is_secure)
    return response


def local_path(target: str) -> str:
    """Return a link's target if it is a page of this console, else the first page."""
    return target if re.fullmatch(r"/[a-z][!-~]*", target) else url("/")

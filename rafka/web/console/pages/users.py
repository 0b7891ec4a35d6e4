"""The cluster's SCRAM users. A password is never written into a page, so its form asks before it is sent."""

import shlex

from starlette.responses import Response

from rafka.client.safety import danger_of_changing_login
from rafka.client.security.logins import (
    alter_credential,
    danger_of_deleting_users,
    danger_of_new_password,
    stored_users,
    why_sessions_would_stay,
)
from rafka.client.security.revocations import revoke_user
from rafka.client.security.users import deletion, upsertion
from rafka.core.message import Message
from rafka.core.security.acl.model import AclOperation
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.io.entropy import SystemEntropy
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.permissions import cluster_grant, refuse_without
from rafka.web.console.rendering import url


async def listing(page: PageRequest) -> Response:
    """Show the users with their mechanisms."""
    users = await _users(page)
    return page.render(
        "access/users.html",
        names=page.listed(sorted(users), orders={"User": str.casefold}),
        users=users,
        grant=await cluster_grant(page),
    )


async def set_password(page: PageRequest) -> Response:
    """Create a user for both SCRAM mechanisms, or replace the password of all that a user has."""
    name, password = page.text("name").strip(), page.text("password")
    if not (name and password):
        raise PageError("Enter a name and a password.")
    existing = (await _users(page)).get(name)
    if existing:
        await _check_replacement(page, name)
    elif page.text("replace"):
        raise PageError(
            f"There is no user {name}. To create one, leave “Replace an existing password” off.", 404
        )
    for mechanism, iterations in (existing or dict.fromkeys(SCRAM_MECHANISMS, ITERATIONS_MIN)).items():
        await _alter(page, upsertion(name, mechanism, password, SystemEntropy(), iterations))
    if not existing:
        return page.done(f"Created the user {name}.", url("/users"))
    # For a user's own password, this ends the console's session too, and the next page is the login.
    await page.admin.perform(lambda _: revoke_user(f"User:{name}", forget=False))
    return page.done(f"Changed the password of {name}, and ended its sessions and tokens.", url("/users"))


async def _check_replacement(page: PageRequest, name: str) -> None:
    if danger := danger_of_changing_login(name):
        raise PageError(f"{danger}.", 409)
    if not page.text("replace"):
        raise PageError(f"{name} exists. To change the password, tick “Replace an existing password”.", 409)
    if why := await page.admin.perform(lambda _: why_sessions_would_stay()):
        command = shlex.join(["rafka", "user", "password", name, "--keep-sessions"])
        raise PageError(f"Nothing was changed: {why}. `{command}` changes only the password.", 409)
    if danger := await page.admin.perform(danger_of_new_password, name):
        raise PageError(f"Nothing was changed: {danger}.", 409)


async def delete(page: PageRequest) -> Response:
    """Delete all credentials of a user."""
    name = page.text("name")
    if danger := danger_of_changing_login(name):
        raise PageError(
            f"{danger}. If no node logs in with it any more, run `rafka user delete {name} --force`.", 409
        )
    if danger := await page.admin.perform(danger_of_deleting_users, [name]):
        raise PageError(f"Nothing was changed: {danger}.", 409)
    if name == page.session.user:
        raise PageError("This is your own user: delete it as another administrator.", 409)
    mechanisms = (await _users(page)).get(name)
    if not mechanisms:
        raise PageError(f"There is no user {name}, or you may not see it.", 404)
    await refuse_without(page, AclOperation.ALTER)
    effect = f"{name} can no longer log in. Its connections and tokens end. ACLs stay."
    if question := page.question("Delete user", effect, url("/users")):
        return question
    for mechanism in mechanisms:
        await _alter(page, deletion(name, mechanism))
    return page.done(f"Deleted the user {name}.", url("/users"))


async def _users(page: PageRequest) -> dict[str, dict[str, int]]:
    return await page.admin.perform(lambda _: stored_users())


async def _alter(page: PageRequest, request: Message) -> None:
    await page.admin.perform(lambda _: alter_credential(request))

"""The cluster's SCRAM users. A password is never written into a page, so its form asks before it is sent."""

from starlette.responses import Response

from rafka.client.admin_requests import describe_user_scram_credentials_request
from rafka.client.errors import check
from rafka.client.safety import danger_of_changing_login
from rafka.client.security.users import deletion, iterations_by_user, upsertion
from rafka.core.api.alter_user_scram_credentials_response import AlterUserScramCredentialsResponse
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.message import Message
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.io.entropy import SystemEntropy
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.rendering import url


async def listing(page: PageRequest) -> Response:
    """Show the users with their mechanisms."""
    users = await _users(page)
    return page.render(
        "access/users.html", names=page.listed(sorted(users), orders={"User": str.casefold}), users=users
    )


async def set_password(page: PageRequest) -> Response:
    """Create a user for both SCRAM mechanisms, or replace the password of all that a user has."""
    name, password = page.text("name").strip(), page.text("password")
    if not (name and password):
        raise PageError("Enter a name and a password.")
    existing = (await _users(page)).get(name)
    if existing and (danger := danger_of_changing_login(name)):
        raise PageError(f"{danger}.", 409)
    if existing and not page.text("replace"):
        raise PageError(f"{name} exists. To change the password, tick “Replace an existing password”.", 409)
    for mechanism, iterations in (existing or dict.fromkeys(SCRAM_MECHANISMS, ITERATIONS_MIN)).items():
        await _alter(page, upsertion(name, mechanism, password, SystemEntropy(), iterations))
    return page.done(
        f"Changed the password of {name}." if existing else f"Created the user {name}.", url("/users")
    )


async def delete(page: PageRequest) -> Response:
    """Delete all credentials of a user."""
    name = page.text("name")
    if danger := danger_of_changing_login(name):
        raise PageError(
            f"{danger}. If no node logs in with it any more, run `rafka user delete {name} --force`.", 409
        )
    if not page.is_confirmed:
        effect = f"{name} can no longer log in. Its connections and tokens end. ACLs stay."
        if name == page.session.user:
            effect += " This is your own user."
        return page.confirm("Delete user", effect, url("/users"))
    mechanisms = (await _users(page)).get(name)
    if not mechanisms:
        raise PageError(f"There is no user {name}, or you may not see it.", 404)
    for mechanism in mechanisms:
        await _alter(page, deletion(name, mechanism))
    return page.done(f"Deleted the user {name}.", url("/users"))


async def _users(page: PageRequest) -> dict[str, dict[str, int]]:
    response = await page.admin.call(
        describe_user_scram_credentials_request(None), DescribeUserScramCredentialsResponse
    )
    check(response.error_code, "users", response.error_message)
    return iterations_by_user(response)


async def _alter(page: PageRequest, request: Message) -> None:
    for result in (await page.admin.call(request, AlterUserScramCredentialsResponse)).results:
        check(result.error_code, result.user, result.error_message)

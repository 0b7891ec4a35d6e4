"""The commands `rafka registry` and `rafka http`."""

from typing import TYPE_CHECKING

import click

from rafka.cli.command import Command
from rafka.cli.options import with_bootstrap
from rafka.cli.web import options
from rafka.cli.web.extra import web_extra
from rafka.core.record.schema_id import SCHEMAS_TOPIC

if TYPE_CHECKING:
    from rafka.web.clients import ClusterAccess
    from rafka.web.rest.v2 import DecimalForm

with_subject_acls = click.option(
    "--subject-acls",
    is_flag=True,
    help="Authorize each user by subject ACLs, and access the topic with this command's own credentials.",
)
with_v2_decimals = click.option(
    "--v2-decimals",
    type=click.Choice(["digits", "bytes"]),
    help="How version 2 of the HTTP API reads an Avro decimal such as '22'. Confluent's proxy reads bytes.",
)


def check_subject_acls(access: "ClusterAccess", *, is_on: bool) -> None:
    """Refuse --subject-acls where callers have no logins."""
    if is_on and not access.security.mechanism:
        raise click.UsageError("--subject-acls needs a SASL listener, at which each caller logs in")


@click.command(
    cls=Command,
    examples=["rafka registry", "rafka registry -b broker:9092 --listen 0.0.0.0:8081 --anonymous"],
)
@options.with_listener("127.0.0.1:8081")
@options.with_anonymous
@click.option(
    "--topic",
    default=SCHEMAS_TOPIC,
    show_default=True,
    metavar="NAME",
    help="The topic that holds the schemas.",
)
@with_subject_acls
@with_bootstrap
def registry(
    bootstrap: str, listener: options.HttpListener, anonymous: bool, topic: str, subject_acls: bool
) -> None:
    """Serve a schema registry with Confluent's API.

    It keeps Avro, JSON Schema and Protobuf schemas in a compacted topic. Several instances may share that topic.
    """
    with web_extra():
        from rafka.web.registry.app import registry_app
        from rafka.web.serving import serve

    access = options.cluster_access(bootstrap)
    check_subject_acls(access, is_on=subject_acls)
    # With `loads_first`, the topic of the schemas is read at start-up instead of at the first request.
    site = listener.site(
        registry_app(
            access, topic, allows_anonymous=anonymous, loads_first=True, has_subject_acls=subject_acls
        )
    )
    options.check_exposure(site, access, anonymous=anonymous)
    serve([site], lambda: print(f"schema registry on {site.url}", flush=True))


@click.command(
    cls=Command,
    examples=["rafka http", "rafka http --registry http://127.0.0.1:8081"],
)
@options.with_listener("127.0.0.1:8082")
@options.with_anonymous
@options.with_registry
@click.option("--forward-login", is_flag=True, help="Use the registry with each caller's credentials.")
@with_subject_acls
@with_v2_decimals
@with_bootstrap
def http(
    bootstrap: str,
    listener: options.HttpListener,
    anonymous: bool,
    registry_url: str | None,
    registry_ca: str | None,
    forward_login: bool,
    subject_acls: bool,
    v2_decimals: "DecimalForm",
) -> None:
    """Serve records and topics over HTTP.

    The API follows version 3 of Confluent's REST Proxy, and adds consuming. /openapi.json describes it.
    """
    if forward_login and not registry_url:
        raise click.UsageError("--forward-login goes with --registry")
    with web_extra():
        from rafka.web.rest.app import rest_app
        from rafka.web.serving import serve

    access = options.cluster_access(bootstrap)
    schemas = options.registry_client(registry_url, registry_ca)
    check_subject_acls(access, is_on=subject_acls)
    # With `connects_first`, the server connects to the cluster at start-up instead of at the first request.
    site = listener.site(
        rest_app(
            access,
            schemas,
            allows_anonymous=anonymous,
            connects_first=True,
            forwards_login=forward_login,
            has_subject_acls=subject_acls,
            v2_decimals=v2_decimals,
        )
    )
    options.check_exposure(site, access, anonymous=anonymous)
    serve([site], lambda: print(f"HTTP API on {site.url}", flush=True))

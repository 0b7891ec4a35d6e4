"""The config resource BROKER_LOGGER: the log levels of one node, which last until its process ends.

The node that receives the request answers for these resources. Any other resources of the request go their usual way.
Source: KIP-412; Kafka's `RuntimeLoggerManager`.
"""

from collections import Counter
from typing import Any

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from rafka.core.api.incremental_alter_configs_request import AlterableConfig, AlterConfigsResource
from rafka.core.api.incremental_alter_configs_response import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.loggers import (
    INHERITED,
    LEVEL_CHANGED,
    LOGGERS,
    REQUEST_LOGGER,
    ROOT,
    LoggerLevels,
    wrong_with_level,
)
from rafka.core.config.observability import LOGGER_LEVELS
from rafka.core.config.resource_types import BROKER_LOGGER
from rafka.core.config.sources import DYNAMIC_BROKER_LOGGER
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message.base import replaced
from rafka.core.metadata.configs.describe_configs import node_id_in
from rafka.core.metadata.decision import Refusal
from rafka.core.node.context import NodeContext
from rafka.core.node.requests.request_log import RequestLog
from rafka.core.node.routing.stages import StageOrder
from rafka.core.shape import mutable
from rafka.core.types import Now, request_id

_SET, _DELETE = 0, 1


@mutable(repr=False)
class _LoggerResults:
    """The results for the BROKER_LOGGER resources of a request, to be added to its response."""

    field: str
    """The name of the response's list of results."""
    results: list[Any]

    def add_to(self, response: Any, _now: Now) -> object:
        return replaced(response, **{self.field: [*getattr(response, self.field), *self.results]})


class BrokerLoggers:
    """Describes and alters the log levels of one node."""

    def __init__(self, node: NodeContext) -> None:
        self.router = node.router
        self.node_id: int = node.image.node_id
        self.levels = LoggerLevels(node.settings.given.get(LOGGER_LEVELS, ""))
        self._switch_request_log()

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Serve a DescribeConfigs or IncrementalAlterConfigs that names loggers.

        Return True if the request was taken, and False if the router is to serve it as usual (see `RequestCheck`).
        """
        body: Any = request.body
        logger_resources = [
            resource for resource in body.resources if resource.resource_type == BROKER_LOGGER
        ]
        if not logger_resources or client.is_forwarded:
            return False
        empty: object
        if isinstance(body, DescribeConfigsRequest):
            empty = DescribeConfigsResponse()
            results = _LoggerResults("results", [self._describe(resource) for resource in logger_resources])
        else:
            empty, counts = (
                IncrementalAlterConfigsResponse(),
                Counter(resource.resource_name for resource in logger_resources),
            )
            altered = [
                self._alter(resource, counts[resource.resource_name], request, client)
                for resource in logger_resources
            ]
            results = _LoggerResults("responses", altered)
        stages = self.router.stages
        others = [resource for resource in body.resources if resource.resource_type != BROKER_LOGGER]
        if not others:
            stages.out.effects.append(Reply(request.conn, request.correlation, results.add_to(empty, now)))
            return True
        # The router serves the other resources, and the results for the loggers are added to its response.
        stages.amend(request, results.add_to)
        head = request.conn, request.correlation, request.api_key, request.api_version, request.client_id
        self.router.serve(Requested(*head, replaced(body, resources=others)), client, now)
        return True

    def _refusal_of_node(self, name: str) -> Refusal | None:
        if node_id_in(name) == self.node_id:
            return None
        return Refusal(
            ErrorCode.INVALID_REQUEST, f"This is node {self.node_id}; ask each node for its own loggers."
        )

    def _describe(self, resource: DescribeConfigsResource) -> DescribeConfigsResult:
        name, keys = resource.resource_name, resource.configuration_keys
        result = DescribeConfigsResult(error_message=None, resource_type=BROKER_LOGGER, resource_name=name)
        if (refusal := self._refusal_of_node(name)) is not None:
            result.error_code, result.error_message = refusal.code, refusal.message
            return result
        result.configs = [
            DescribeConfigsResourceResult(
                name=logger, value=self.levels.of(logger), config_source=DYNAMIC_BROKER_LOGGER
            )
            for logger in LOGGERS
            if not keys or logger in keys
        ]
        return result

    def _alter(
        self, resource: AlterConfigsResource, mentions: int, request: Requested, client: ClientIdentity
    ) -> AlterConfigsResourceResponse:
        """Apply all changes of a resource or none. `mentions` is how often the request names the resource."""
        body: Any = request.body
        name, changes = resource.resource_name, resource.configs
        result = AlterConfigsResourceResponse(
            error_message=None, resource_type=BROKER_LOGGER, resource_name=name
        )
        refusal = self._refusal_of_node(name) or next(filter(None, map(_refusal_of_change, changes)), None)
        if mentions > 1 or len({change.name for change in changes}) < len(changes):
            refusal = Refusal(ErrorCode.INVALID_REQUEST, "A node or a logger is named twice.")
        if refusal is not None:
            result.error_code, result.error_message = refusal.code, refusal.message
        elif not body.validate_only:
            origin = {"principal": client.principal, "request": request_id(request.conn, request.correlation)}
            for change in changes:
                level = INHERITED if change.config_operation == _DELETE else str(change.value)
                self.levels.change(change.name, level)
                self.router.stages.out.note("warning", LEVEL_CHANGED, logger=change.name, to=level, **origin)
            self._switch_request_log()
        return result

    def _switch_request_log(self) -> None:
        stages = self.router.stages
        if self.levels.shows(REQUEST_LOGGER, "info"):
            stages.add(StageOrder.REQUEST_LOG, RequestLog(stages, self.levels))
        else:
            stages.remove(StageOrder.REQUEST_LOG)


def _refusal_of_change(change: AlterableConfig) -> Refusal | None:
    operation = change.config_operation
    if operation not in (_SET, _DELETE):
        return Refusal(ErrorCode.INVALID_REQUEST, "A log level can only be set or deleted.")
    if operation == _DELETE and change.name == ROOT:
        return Refusal(ErrorCode.INVALID_REQUEST, "The root logger's level cannot be deleted; set another.")
    if operation == _DELETE and change.name in LOGGERS:
        return None
    if operation == _SET and change.value is None:
        return Refusal(ErrorCode.INVALID_REQUEST, "A log level must not be null.")
    problem = wrong_with_level(change.name, change.value)
    return None if problem is None else Refusal(ErrorCode.INVALID_CONFIG, problem)

"""ControllerRegistration and UnregisterController: the endpoints and features of controllers (KIP-919).

Source: `ClusterControlManager.registerController` of Kafka 4.4.
"""

from rafka.core.api.controller_registration_request import ControllerRegistrationRequest
from rafka.core.api.controller_registration_response import ControllerRegistrationResponse
from rafka.core.api.unregister_controller_request import UnregisterControllerRequest
from rafka.core.api.unregister_controller_response import UnregisterControllerResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.features import (
    CONTROLLERS_LEAVE_LEVEL,
    METADATA_FEATURE,
    UNREGISTERED,
    is_too_old,
    release_of,
    too_old_text,
)
from rafka.core.metadata.snapshot import controller_record
from rafka.core.shape import evolve
from rafka.core.stored.register_controller_record import (
    ControllerEndpoint,
    ControllerFeature,
    RegisterControllerRecord,
)
from rafka.core.stored.unregister_controller_record import UnregisterControllerRecord
from rafka.core.types import Uuid


def register_controller(
    request: ControllerRegistrationRequest, _context: ControllerContext
) -> ControllerResult:
    """Answer a ControllerRegistration, which replaces any earlier registration of the node."""
    features = {f.name: (f.min_supported_version, f.max_supported_version) for f in request.features}
    if is_too_old(features):
        message = too_old_text(f"Node {request.controller_id}", release_of(features))
        body = ControllerRegistrationResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, error_message=message)
        return ControllerResult(body, [])
    record = RegisterControllerRecord(
        controller_id=request.controller_id,
        incarnation_id=request.incarnation_id,
        end_points=[
            ControllerEndpoint(name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol)
            for e in request.listeners
        ],
        features=[
            ControllerFeature(
                name=f.name,
                min_supported_version=f.min_supported_version,
                max_supported_version=f.max_supported_version,
            )
            for f in request.features
        ],
    )
    return ControllerResult(ControllerRegistrationResponse(error_message=None), [record])


def unregister_controller(
    request: UnregisterControllerRequest, context: ControllerContext
) -> ControllerResult:
    """Answer an UnregisterController.

    Kafka refuses the request below the metadata.version that has UnregisterControllerRecord. But a controller that
    is gone and still registered holds up every upgrade. Below that version, the registration is therefore written
    again with the incarnation id `UNREGISTERED`, which Apache Kafka takes for a restart.
    """
    node_id, image = request.controller_id, context.image
    if (controller := image.controllers.get(node_id)) is None:
        message = f"Controller ID {node_id} is not currently registered."
        body = UnregisterControllerResponse(
            error_code=ErrorCode.CONTROLLER_ID_NOT_REGISTERED, error_message=message
        )
        return ControllerResult(body, [])
    record: Message = UnregisterControllerRecord(controller_id=node_id)
    if image.features.get(METADATA_FEATURE, 0) < CONTROLLERS_LEAVE_LEVEL:
        record = controller_record(evolve(controller, incarnation_id=Uuid(UNREGISTERED)))
    return ControllerResult(UnregisterControllerResponse(error_message=None), [record])

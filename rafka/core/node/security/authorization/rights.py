"""The rights that Kafka's APIs need."""

from typing import Final

from rafka.core.node.security.authorization.access import AccessRight
from rafka.core.security.acl.model import AclOperation, ResourceType

READ_TOPIC: Final = AccessRight(AclOperation.READ, ResourceType.TOPIC)
WRITE_TOPIC: Final = AccessRight(AclOperation.WRITE, ResourceType.TOPIC)
CREATE_TOPIC: Final = AccessRight(AclOperation.CREATE, ResourceType.TOPIC)
DELETE_TOPIC: Final = AccessRight(AclOperation.DELETE, ResourceType.TOPIC)
ALTER_TOPIC: Final = AccessRight(AclOperation.ALTER, ResourceType.TOPIC)
DESCRIBE_TOPIC: Final = AccessRight(AclOperation.DESCRIBE, ResourceType.TOPIC)
DESCRIBE_TOPIC_CONFIGS: Final = AccessRight(AclOperation.DESCRIBE_CONFIGS, ResourceType.TOPIC)

READ_GROUP: Final = AccessRight(AclOperation.READ, ResourceType.GROUP)
DELETE_GROUP: Final = AccessRight(AclOperation.DELETE, ResourceType.GROUP)
DESCRIBE_GROUP: Final = AccessRight(AclOperation.DESCRIBE, ResourceType.GROUP)

WRITE_TRANSACTION: Final = AccessRight(AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID)
DESCRIBE_TRANSACTION: Final = AccessRight(AclOperation.DESCRIBE, ResourceType.TRANSACTIONAL_ID)
TWO_PHASE_COMMIT: Final = AccessRight(AclOperation.TWO_PHASE_COMMIT, ResourceType.TRANSACTIONAL_ID)

CREATE_CLUSTER: Final = AccessRight(AclOperation.CREATE, ResourceType.CLUSTER)
DELETE_CLUSTER: Final = AccessRight(AclOperation.DELETE, ResourceType.CLUSTER)
ALTER_CLUSTER: Final = AccessRight(AclOperation.ALTER, ResourceType.CLUSTER)
DESCRIBE_CLUSTER: Final = AccessRight(AclOperation.DESCRIBE, ResourceType.CLUSTER)
DESCRIBE_CLUSTER_CONFIGS: Final = AccessRight(AclOperation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
ALTER_CLUSTER_CONFIGS: Final = AccessRight(AclOperation.ALTER_CONFIGS, ResourceType.CLUSTER)
CLUSTER_ACTION: Final = AccessRight(AclOperation.CLUSTER_ACTION, ResourceType.CLUSTER)
IDEMPOTENT_WRITE: Final = AccessRight(AclOperation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)

DESCRIBE_TOKEN: Final = AccessRight(AclOperation.DESCRIBE, ResourceType.DELEGATION_TOKEN)

CREATE_TOKENS: Final = AccessRight(AclOperation.CREATE_TOKENS, ResourceType.USER)
DESCRIBE_TOKENS: Final = AccessRight(AclOperation.DESCRIBE_TOKENS, ResourceType.USER)

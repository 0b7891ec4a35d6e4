"""Builds the Kubernetes objects that make up a cluster.

The pod template contains the broker settings, so a pod is outdated exactly if it was created from another template.
Values that a node needs only at start, and whose change must not restart it, are in a ConfigMap. That ConfigMap,
the PersistentVolumeClaims ("claims") and the nodes' Secret have no owner reference, so they outlive the
RafkaCluster.
"""

import json
from base64 import b64encode
from hashlib import sha256
from typing import Final

from rafka.core.shape import value
from rafka.core.types import Uuid, uuid_text
from rafka.operator.api import API_VERSIONS, GROUP
from rafka.operator.cluster import (
    CERTIFICATES,
    DATA,
    EXTERNAL_PORT,
    METRICS_PORT,
    PASSWORD_VARIABLE,
    PORTS,
    ManagedCluster,
)
from rafka.operator.resources import CLUSTER_LABEL, owner_reference
from rafka.operator.steps import ApiObject

REVISION: Final = f"{GROUP}/revision"
"""An annotation: the digest of what an object or a pod's template was made from."""
OWN_ANNOTATIONS: Final = f"{GROUP}/annotations"
"""An annotation that lists the annotations which the operator has set, so that it can remove them later."""
SETTINGS: Final = f"{GROUP}/settings"
CLUSTER_ID: Final = f"{GROUP}/cluster-id"
LOGINS: Final = f"{GROUP}/logins"
"""An annotation on a claim whose cluster has required logins."""
GENERATION: Final = f"{GROUP}/generation"
EXTERNAL_LABEL: Final = f"{GROUP}/external"
"""The label of the Services that are a cluster's load balancers."""
MANAGED_BY: Final = {"app.kubernetes.io/managed-by": "rafka-operator"}
OPERATOR_LABELS: Final = {"app.kubernetes.io/name": "rafka", "app.kubernetes.io/component": "operator"}
_SETTINGS_FOLDER: Final = "/etc/rafka/settings"
_PRELUDE: Final = f"""\
export KAFKA_NODE_ID="${{POD##*-}}"
voters=--no-initial-controllers
case ",$FIRST_VOTERS" in *",$KAFKA_NODE_ID@"*) voters="--initial-controllers=$FIRST_VOTERS" ;; esac
config="--config {_SETTINGS_FOLDER}/node.toml --config env:"
"""
"""The start of each container's shell script. The node id is the number at the end of the pod's name."""
_NEED_RACK: Final = """\
: "${KAFKA_BROKER_RACK:?the pod lacks the label that spec.rackLabel names}"
"""
_START: Final = """\
[ -z "$CLUSTER_ID" ] || rafka format $config --ignore-formatted "$voters"
exec rafka run $config
"""
_RESTORE: Final = f"""\
case ",$RESTORED_NODES," in *",$KAFKA_NODE_ID,"*) ;; *) exit 0 ;; esac
[ ! -e {DATA}/data/unfinished-restore ] || python -c 'import shutil; shutil.rmtree("{DATA}/data")'
unset CLUSTER_ID
[ -e {DATA}/data/meta.properties ] || exec rafka restore $config "$voters" --brokers "$RESTORED_NODES" "$@"
"""
"""The script of the init container that restores a backup.

It deletes an unfinished restore, on which no node has ever run. It uses Python, as the smallest image has no `rm`.
The cluster id follows from the restore point, so a node that has found another restore point cannot join.
"""
_SERVING: Final[ApiObject] = {
    "ports": [
        {"name": "clients", "containerPort": PORTS["CLIENT"]},
        {"name": "metrics", "containerPort": METRICS_PORT},
    ],
    # A pod that is still catching up is not ready, so the disruption budget lets no second one go.
    "readinessProbe": {
        "httpGet": {"path": "/readyz/in-sync", "port": METRICS_PORT},
        "periodSeconds": 2,
        "timeoutSeconds": 2,
        "failureThreshold": 2,
    },
    "livenessProbe": {
        "httpGet": {"path": "/healthz", "port": METRICS_PORT},
        "timeoutSeconds": 5,
        "failureThreshold": 6,
    },
}
"""The ports and probes of the broker's container."""


@value
class ClusterIdentity:
    """The contents of the ConfigMap that tells a starting node which cluster it belongs to."""

    volumes_id: str
    """The id in the annotation of the claims. It equals the cluster id, except in a restored cluster."""
    cluster_id: str
    """The Kafka cluster id. For a restored cluster it is empty until the nodes have reported it."""
    first_voters: str = ""
    """The value of `--initial-controllers`; empty once the voters have elected a leader."""
    restored_nodes: str = ""
    """The ids of the nodes that get their replicas from the backup, with commas; empty once all have joined."""


def digest(content: object) -> str:
    """Return a short digest of JSON."""
    return sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:16]


def derived_id(text: str) -> str:
    """Derive a cluster id or directory id from a text, deterministically. The id begins with a letter."""
    # The first byte makes the base64 text begin with "R". An id that began with "-" would look like an option.
    return uuid_text(Uuid(b"\x44" + sha256(text.encode()).digest()[:15]))


def node_labels(cluster: ManagedCluster) -> dict[str, str]:
    """Return the labels that select a cluster's pods."""
    return {
        "app.kubernetes.io/name": "rafka",
        "app.kubernetes.io/component": "node",
        CLUSTER_LABEL: cluster.name,
    }


def _object(cluster: ManagedCluster, kind: str, name: str, **content: object) -> ApiObject:
    metadata = {"name": name, "labels": node_labels(cluster) | MANAGED_BY}
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, **content}


def _owned(cluster: ManagedCluster, kind: str, spec: ApiObject) -> ApiObject:
    """Return an object that Kubernetes deletes together with the RafkaCluster."""
    manifest = _object(cluster, kind, cluster.name, spec=spec)
    manifest["metadata"] |= {
        "ownerReferences": [owner_reference(cluster.resource)],
        "annotations": {REVISION: digest(spec)},
    }
    return manifest


def identity_name(cluster: ManagedCluster) -> str:
    """Return the name of the ConfigMap."""
    return f"{cluster.name}-identity"


def first_voters(cluster: ManagedCluster, cluster_id: str) -> str:
    """Return the value of `--initial-controllers`."""
    return ",".join(
        f"{node}@{cluster.host(node)}:{PORTS['CONTROLLER']}:{derived_id(f'{cluster_id}/{node}')}"
        for node in range(cluster.spec.voter_count)
    )


def identity(cluster: ManagedCluster, known: ClusterIdentity) -> ApiObject:
    """Return the ConfigMap."""
    data = {
        "VOLUMES_ID": known.volumes_id,
        "CLUSTER_ID": known.cluster_id,
        "FIRST_VOTERS": known.first_voters,
        "RESTORED_NODES": known.restored_nodes,
        "RESOURCE_UID": cluster.resource["metadata"]["uid"],
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": cluster.addresses("CONTROLLER"),
    }
    return _object(cluster, "ConfigMap", identity_name(cluster), data=data)


def login_secret(cluster: ManagedCluster, password: str) -> ApiObject:
    """Return the Secret of the nodes' login."""
    return _object(
        cluster, "Secret", cluster.login_secret, data={"password": b64encode(password.encode()).decode()}
    )


def service(cluster: ManagedCluster) -> ApiObject:
    """Return the headless Service that gives the pods their DNS names.

    It includes pods that are not ready, because no node is ready before the controllers have found one another.
    """
    ports = [{"name": "clients", "port": PORTS["CLIENT"]}, {"name": "metrics", "port": METRICS_PORT}]
    spec = {
        "clusterIP": "None",
        "publishNotReadyAddresses": True,
        "selector": node_labels(cluster),
        "ports": ports,
    }
    return _owned(cluster, "Service", spec)


def external_service(cluster: ManagedCluster, node: int) -> ApiObject:
    """Return a node's load balancer. A node that is not ready may still lead partitions."""
    external, pod = cluster.spec.external, f"{cluster.name}-{node}"
    assert external is not None
    spec = {
        "type": "LoadBalancer",
        "publishNotReadyAddresses": True,
        "selector": node_labels(cluster) | {"statefulset.kubernetes.io/pod-name": pod},
        "ports": [{"name": "external", "port": EXTERNAL_PORT}],
        "loadBalancerSourceRanges": list(external.sourceRanges),
    }
    annotations = {
        "external-dns.alpha.kubernetes.io/hostname": cluster.external_host(pod)
    } | external.annotations
    manifest = _owned(cluster, "Service", spec)
    metadata = manifest["metadata"]
    metadata["name"] = f"{pod}-external"
    metadata["labels"][EXTERNAL_LABEL] = cluster.name
    metadata["annotations"] = (
        annotations | metadata["annotations"] | {OWN_ANNOTATIONS: ",".join(sorted(annotations))}
    )
    return manifest


def network_policy(cluster: ManagedCluster) -> ApiObject:
    """Return the policy that keeps other namespaces out, and all but the operator off the ports between nodes."""
    nodes = {"matchLabels": node_labels(cluster)}
    rules = [
        ([{"podSelector": {}}, *cluster.spec.allowFrom], (PORTS["CLIENT"],)),
        ([{"podSelector": {}}, *cluster.spec.allowMetricsFrom], (METRICS_PORT,)),
        (
            [{"podSelector": nodes}, {"podSelector": {"matchLabels": OPERATOR_LABELS}}],
            (PORTS["INTERNAL"], PORTS["CONTROLLER"]),
        ),
    ]
    ingress = [{"from": peers, "ports": [{"port": port} for port in ports]} for peers, ports in rules]
    if cluster.spec.external:  # a load balancer may hide the clients' addresses, so it filters them itself
        ingress.append({"ports": [{"port": EXTERNAL_PORT}]})
    return _owned(cluster, "NetworkPolicy", {"podSelector": nodes, "ingress": ingress})


def disruption_budget(cluster: ManagedCluster, *, is_open: bool) -> ApiObject:
    """Return the budget that lets one pod go, or none."""
    spec = {"maxUnavailable": int(is_open), "selector": {"matchLabels": node_labels(cluster)}}
    if cluster.spec.nodes == 1:  # Kubernetes would otherwise hold it back whenever it is broken
        spec["unhealthyPodEvictionPolicy"] = "AlwaysAllow"
    return _owned(cluster, "PodDisruptionBudget", spec)


def claim_template(cluster: ManagedCluster, volumes_id: str) -> ApiObject:
    """Return the template of the claims."""
    storage = cluster.spec.storage
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": storage.size}}}
    spec |= {} if storage.className is None else {"storageClassName": storage.className}
    annotations = {CLUSTER_ID: volumes_id} | ({LOGINS: "true"} if cluster.spec.logins else {})
    return {"metadata": {"name": "data", "annotations": annotations}, "spec": spec}


def stateful_set(cluster: ManagedCluster, template: ApiObject, replicas: int, claims: ApiObject) -> ApiObject:
    """Return the StatefulSet, which never restarts a pod by itself. `claims` is the immutable claim template."""
    spec = {
        "serviceName": cluster.name,
        "replicas": replicas,
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
        "selector": {"matchLabels": node_labels(cluster)},
        "template": template,
    }
    manifest = _owned(cluster, "StatefulSet", spec)
    manifest["metadata"]["annotations"][GENERATION] = str(cluster.resource["metadata"]["generation"])
    return manifest | {"spec": spec | {"volumeClaimTemplates": [claims]}}


def pod_template(cluster: ManagedCluster) -> ApiObject:
    """Return the pods' template, with its revision. Raises SettingError."""
    pod, labels = cluster.spec.pod, node_labels(cluster)
    toml = "".join(
        f"{json.dumps(key)} = {json.dumps(text, ensure_ascii=False)}\n"
        for key, text in sorted(cluster.settings().items())
    ).replace("\x7f", r"\u007f")  # the one character that JSON leaves as it is, and TOML refuses
    settings = {"path": "node.toml", "fieldRef": {"fieldPath": f"metadata.annotations['{SETTINGS}']"}}
    volumes = [
        {"name": "settings", "downwardAPI": {"items": [settings]}},
        {"name": "scratch", "emptyDir": {}},
    ]
    if cluster.spec.tlsSecret:
        volumes.append({"name": "tls", "secret": {"secretName": cluster.spec.tlsSecret}})
    spread = {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": labels}}
    keys = dict.fromkeys(filter(None, (cluster.spec.rackLabel, *pod.spreadOver)))
    spec = {
        "enableServiceLinks": False,  # a Service named kafka would add KAFKA_PORT and the like to the environment
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 120,
        "imagePullSecrets": [{"name": name} for name in pod.imagePullSecrets],
        "securityContext": {
            "runAsNonRoot": True,
            "fsGroup": 10001,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "nodeSelector": pod.nodeSelector,
        "tolerations": list(pod.tolerations),
        "topologySpreadConstraints": [{"topologyKey": key, **spread} for key in keys],
        "initContainers": [_restorer(cluster)] if cluster.spec.restore else [],
        "containers": [_container(cluster, "rafka", _START) | _SERVING],
        "volumes": volumes,
    }
    annotations = {**pod.annotations, SETTINGS: toml}
    annotations[REVISION] = digest([annotations, spec])
    return {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}


def _restorer(cluster: ManagedCluster) -> ApiObject:
    """Return the container that runs before the node. No probe limits its time."""
    # The kubelet would expand $(NAME) in an argument; "$$" stands for a literal "$".
    options = [option.replace("$", "$$") for option in cluster.restore_options()]
    return _container(cluster, "restore", _RESTORE) | {"args": ["restore", *options]}


def _container(cluster: ManagedCluster, name: str, script: str) -> ApiObject:
    variables: list[ApiObject] = [
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "KAFKA_ADVERTISED_LISTENERS", "value": cluster.advertised("$(POD)")},
    ]
    mounts = {"data": DATA, "settings": _SETTINGS_FOLDER, "scratch": "/tmp"}  # noqa: S108
    if cluster.spec.logins:
        source = {"secretKeyRef": {"name": cluster.login_secret, "key": "password"}}
        variables.append({"name": PASSWORD_VARIABLE, "valueFrom": source})
    if cluster.spec.tlsSecret:
        mounts["tls"] = CERTIFICATES
    if label := cluster.spec.rackLabel:
        source = {"fieldRef": {"fieldPath": f"metadata.labels['{label}']"}}
        variables.append({"name": "KAFKA_BROKER_RACK", "valueFrom": source})
    return {
        "name": name,
        "image": cluster.spec.image,
        "command": ["sh", "-ec", _PRELUDE + (_NEED_RACK if label else "") + script],
        "terminationMessagePolicy": "FallbackToLogsOnError",  # so the status can say why it has failed
        "envFrom": [
            *({"secretRef": {"name": secret}} for secret in cluster.spec.pod.envFromSecrets),
            {"configMapRef": {"name": identity_name(cluster)}},
        ],
        "env": variables,
        "resources": cluster.spec.pod.resources,
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": volume, "mountPath": path} for volume, path in mounts.items()],
    }

"""What both stand-ins for the kubelet make of a pod."""

import re
from base64 import b64decode

BROKEN_IMAGE = "rafka:broken"
"""A pod with this image, or with the setting below, never runs."""
BROKEN_SETTING = {"broker.rack": "${env:MISSING}"}


def variables_of(pod, get):
    """Return the environment of a pod's container. get: returns an object by kind and name."""
    (container,) = pod["spec"]["containers"]
    found = {}
    for source in container.get("envFrom", ()):
        if "configMapRef" in source:
            found |= get("ConfigMap", source["configMapRef"]["name"])["data"]
        else:
            found |= texts_of(get("Secret", source["secretRef"]["name"]))
    for one in container.get("env", ()):
        match one:
            case {"value": text}:
                found[one["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], text)
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                found[one["name"]] = pod["metadata"]["name"]
            case _:
                source = one["valueFrom"]["secretKeyRef"]
                found[one["name"]] = texts_of(get("Secret", source["name"]))[source["key"]]
    return found


def texts_of(secret):
    return {key: b64decode(text).decode() for key, text in secret["data"].items()}


def pod_status(*, is_running, is_ready):
    state = {"running": {}} if is_running else {"waiting": {"reason": "CrashLoopBackOff"}}
    container = {
        "name": "rafka",
        "state": state,
        "ready": is_ready,
        "restartCount": 0,
        "image": "",
        "imageID": "",
    }
    ready = {"type": "Ready", "status": str(is_ready)}
    return {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}

"""Verifies receipts and the other proofs that brokers give about a partition's hash tree. No broker is needed.

See docs/develop/receipts.md.
"""

from rafka.client.receipts.verification import (
    InvalidProof,
    MalformedProof,
    UntrustedKey,
    parse_document,
    tenant_of,
    trusted_keys,
    verify_consistency,
    verify_head,
    verify_receipt,
    verify_topic,
)

__all__ = [
    "InvalidProof",
    "MalformedProof",
    "UntrustedKey",
    "parse_document",
    "tenant_of",
    "trusted_keys",
    "verify_consistency",
    "verify_head",
    "verify_receipt",
    "verify_topic",
]

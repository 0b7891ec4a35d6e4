"""Checks the documents that brokers give about a partition's hash tree, without a broker. See docs/receipts.md."""

from rafka.client.receipts.verification import (
    InvalidProof,
    MalformedProof,
    UntrustedKey,
    parse_document,
    trusted_keys,
    verify_consistency,
    verify_head,
    verify_receipt,
)

__all__ = [
    "InvalidProof",
    "MalformedProof",
    "UntrustedKey",
    "parse_document",
    "trusted_keys",
    "verify_consistency",
    "verify_head",
    "verify_receipt",
]

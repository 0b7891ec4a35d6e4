"""The hash trees and formats behind receipts. `core/node/receipts` runs them on a broker.

A receipt is a broker's signed proof that a partition has a record at a given offset. Each partition has a Merkle tree
whose leaves are its batches, and a head is the signed root of that tree at some size. docs/develop/receipts.md is the
manual.
"""

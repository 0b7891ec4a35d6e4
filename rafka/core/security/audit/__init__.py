"""The audit log: its entries, their hash chain, and their bounds. `core/node/audit` writes it."""

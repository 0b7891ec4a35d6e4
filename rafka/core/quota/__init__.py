"""Client quotas: their entities and their arithmetic. `core/node/quota` enforces them."""

"""Rafka, a Kafka-compatible streaming platform."""

from rafka.compiled import FINDER

FINDER.install()

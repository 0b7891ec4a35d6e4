"""Rafka, a Kafka-compatible streaming platform."""

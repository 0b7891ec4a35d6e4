apiVersion: v2
name: rafka
description: A Kafka-compatible streaming platform
type: application
version: 0.6.0
appVersion: 0.6.0

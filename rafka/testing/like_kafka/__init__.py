"""The option `like_kafka`, which takes back the ways in which a test broker is quicker or more lenient than Kafka.

`settings` has Kafka's defaults. Where no setting exists, `answers` changes the requests and responses of clients.
docs/testing/like-kafka.md lists the differences, and tests/jvm/differential/test_like_kafka.py compares with Kafka
itself.
"""

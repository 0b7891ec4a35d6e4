"""Implements the worker's interfaces to the cluster (`../ports.py`) with Rafka's Kafka clients.

A source task uses `output.py`, which commits its records together with its positions (`positions_topic.py`).

A task that reads topics uses `input.py`. Its consumer (`member.py`) seeks at each assignment (`seeking.py`, with
`latest_starts.py`), and notices if a topic is recreated (`input_topics.py`).

Both write through `writer.py`.
"""

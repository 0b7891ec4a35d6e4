"""Reads a materialized view: the scripts behind `rafka.client.View`, the HTTP API and the console.

`follower.py` keeps an index equal to the view's topic, `freshness.py` says whether the topic's rows can be trusted,
`waiting.py` waits until they include a write, and `reader.py` answers look-ups with these three.
"""

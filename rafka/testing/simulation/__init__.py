"""A user's asyncio test in the simulator. The manual is docs/testing/simulate.md.

    pytest or `simulate` ──spawns──▶ worker ──forks for each run──▶ the test, its applications and a cluster

The worker has a fixed hash seed, and replaces the clocks before it imports the user's code (`isolation.py`). It never
runs the test itself, so every fork starts from the same state (`search.py`). Each fork sets up and tears down
the fixtures (`inner_pytest.py`). In a fork, asyncio's callbacks
(`loop.py`) and connections (`transport.py`) are events of the simulator's world (`run.py`).
"""

"""Whole batches, read from leaders and written to them without I/O.

fetch.py     the Fetch request, and the batches in its response
reader.py    `BatchReader`: one partition's position, leader epochs and unread batches
ranges.py    `RangeReader`: reads a range of offsets from a script, without a consumer
fetcher.py   fills readers from a machine, with one fetch in flight for each leader
produce.py   the Produce request, what its results mean, producer ids and sequence numbers
writer.py    `BatchWriter`: numbers and sends batches, with one in flight for each partition
"""

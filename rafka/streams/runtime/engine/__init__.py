r"""The engine that runs a topology against a cluster: a state machine without I/O. Start with `machine.py`.

As in Kafka Streams, a task runs one subtopology on one partition of each of its input topics. This is the way of a
record through a task, with the module that handles each stage:

    source partition          repartition partition, written by upstream tasks 0 and 1
           |                            |
         feed                         feed               feeds.py: buffers the fetched batches of one partition
           |                       /        \
        channel              channel 0   channel 1       channels.py: one queue for each upstream task
           |                     |           |
           +------- lane --------+-----------+           lanes.py: merges channels in event-time order
                     |
                 StreamTask                              ../task.py: runs the operators
                     |
      output, changelog records, marks, offsets          merging.py: drives the lanes; watermarks.py makes the marks
                     |
              one transaction                            commits.py, transactions.py: commit them together
                     |
                local state                              storage.py: written only after the commit

A lane releases a record only when no other channel can still deliver an earlier one. An empty channel therefore
blocks the lane, until the channel has advanced past the record's time or is known to be idle. Upstream tasks say so
with marks: control records that carry their watermark to every partition of a repartition topic.

    channel 0:  t=5  t=9            t=5 is processed, because channel 1 has reached t=7.
    channel 1:  mark(t=7)           t=9 waits for channel 1's next record or mark, or for it to become idle.

The task of a view with state is *undivided*: it reads all partitions of its inputs, and has neither repartition topics
nor lanes. `undivided.py` feeds it.

Three kinds of time occur, all in milliseconds unless a name or type says otherwise:

- Event time is the time of a record. Positions, watermarks and holds are event times.
- Local time is this process's monotonic clock. Names that end in `_at` are local times.
- Wall-clock time is in names that end in `wall_ms`.
"""

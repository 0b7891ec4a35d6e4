"""The coordinators: state machines that keep their state as records in an internal topic.

    package      topic                state
    group        __consumer_offsets   classic, consumer, share and streams groups, and committed offsets
    transaction  __transaction_state  transactional ids
    share        __share_group_state  the delivery state of share partitions
    extents      __remote_extents     the objects that hold the records of tiered and diskless partitions

A *shard* is the state of one partition of such a topic, and lives on the broker that leads the partition. A shard does
no I/O. It answers each input with a *decision*: the records to append, the replies to send, and the calls to make to
brokers. The runtime (`node/coordinators/runtime.py`) carries the decision out:

                     shard                            runtime                           partition

    1. decide        handle, tick,      <──────────── request, timer,
                     metadata_changed                 or metadata change
                          │
    2. write              └──────── decision ───────> appends one batch ──────────────> leader's log
                                                                                            │ replication
    3. commit        apply(record)      <──────────── batch is committed <───────────── high watermark
                                                      sends replies and calls

       or fail       write_failed       <──────────── batch is refused or lost
                                                      sends errors, makes no calls

    4. replay        new, empty shard   <──────────── broker becomes the leader, and
                     apply(record)      <──────────── reads the committed log <──────── all records
                     started                          begins to pass requests

Commit and replay use the same `apply`, so a new leader rebuilds the stored state that the previous leader had. Kafka
applies records before they are committed and rolls them back after a failure. Here nothing is rolled back, but a shard
must remember its own uncommitted writes if a later decision depends on them.

A decision without records is answered at once, unless its response shows the effect of uncommitted writes. Such a
response waits for those writes, and fails if they fail. `shard.py` defines the interfaces.
"""

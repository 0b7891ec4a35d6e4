"""Tiered storage: the leader of a partition moves older records to an object store, and reads them from there.

An extent is a range of a partition's offsets that is stored in one object. A partition's list is its extents in offset
order, with a version. All lists live in the internal topic `__remote_extents`, and "the shard" is the coordinator that
serves them on that topic's leader. An object counts only once a list names it.

    leader of a tiered partition               object store                leader of __remote_extents

    local log
      │ closed segments
      ▼
    Archiver ─── 1. put the object ──────────▶ objects ◀── list, delete ── Collector
      │ │                                         │                            ▲ objects that no list names
      │ └─────── 2. append the extent ────────────┼──── ExtentClient ────▶ the shard
      │                                           │
      └───────── 3. let the local files go        │ chunks
                                                  ▼
    Fetch ◀───── RemoteReader ◀────────────── ChunkCache, one for each broker

A chunk is the part of an object that one request reads. `eraser.py` rewrites objects without erased records.
`tails.py` serves forks, which are topics that begin with another topic's extents, and `pin.py` serves clusters that
were restored from a backup. The package `diskless` builds on all this.
"""

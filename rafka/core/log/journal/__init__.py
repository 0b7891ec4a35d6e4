"""The write-ahead journal: one sync of a shared file makes the small writes of all of a node's logs durable.

Without it, a node that appends to a thousand partitions in one turn of its event loop needs a thousand syncs. Batches
are always written to their segments and read from there. The journal holds a second copy until the segments are synced.

A write's way through the journal, in a log with flush=fsync:

    log/writer.py       writes the batches to their segment, without a sync
          │
          ├── direct write ──▶ the log syncs its own segment ──▶ durable
          │                    (over WRITE_BYTES_MAX, the first of a segment, or the journal is not open)
          ▼ the write has succeeded, or is a write-behind, which stays in memory for a while
    queue.py            collects the writes of all logs
          │
          ▼ at the end of the turn, unless a frame is in flight
    journal.py          copies them into one frame, appends it to the open file, and syncs that file
          │
          ├── failure ───────▶ the logs sync their own segments, and the journal pauses
          ▼
    durable             as soon as all earlier writes of the same log are; it may now be acknowledged
          │
          ▼ the file is full or old, or a log needs its entries gone (truncation, compaction)
    checkpoint          the spare file is opened; the segments with entries in the closed file are synced;
                        the closed file is removed, or becomes the spare under a new id

The replay after a crash (`replay.py`), before any log is opened:

    journal/<id> ──▶ read every frame that has the file's id and a valid CRC
                          │
                          ▼ entries: segment, position, data
                     group them by segment, and skip the segments that no longer exist
                          │
                          ▼
                     write the data at its positions again, and sync each segment
                          │
                          ▼
                     remove the journal ──▶ each log's ordinary recovery (`log/recovery/loader.py`)

A crash during the replay does no harm: the journal is removed last, and the next replay writes the same bytes.
`log/formats/journal.py` has the format of the files.
"""

"""Continuous backup of a cluster to an object store, and the restore of a whole cluster from it.

One broker, the coordinator, regularly makes a restore point: a consistent state of all partitions and the metadata.
The leaders upload the records themselves, and tell the coordinator only where they have put them.

    coordinator                          each partition leader                object store

    BackupCoordinator
      │ one for each chain being written
      ▼
    ChainWriter
      1. Round ─────── PROBE … CONFIRM ─▶ Cutter
               ◀────── a Cut for each partition
      2. ───────────── COPY ────────────▶ Copier ───────────────────────────▶ bundles
               ◀────── a CopiedPiece for each partition
         ChainSegments SEGMENTS ────────▶ SegmentCopier ────────────────────▶ segments
               ◀────── an Extent for each copied segment
      3. stores the cuts, the metadata, and where pieces and segments are ──▶ restore point

`steps.py` lists the steps of BackUpLogs, the request behind these arrows. The package `rafka.core.backup` defines the
words chain, cut, piece, bundle and segment, and has the formats of the objects.
"""

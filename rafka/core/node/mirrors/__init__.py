"""Mirrors: continuous copies of another cluster's topics, with the same bytes, offsets and leader epochs.

The other cluster is the source, and this one is the target. Each broker of the target has one `MirrorService`, which
keeps one `MirrorLink` for each mirror. The link owns everything in the middle column:

    source cluster         one broker of the target                              rest of the target

    any broker ──────────▶ SourceCluster: who leads each partition there
               Metadata         │
                                ▼
    partition's leader ──▶ SourceFetcher, one for each source broker
               Fetch            │
                                ▼
                           PartitionCopier, one for each partition ─▶ local log ─▶ followers
                           that is led here; has a HistoryGuard
                                │
                                ▼
                           FactReporter ─────────────────────────────────────────▶ controller
                                ▲
                           Handover, in place of the copier during
                           a failover or a rewind

                           only on one chosen broker:
    topics and ACLs ─────▶ TopicRounds ──────────────────────────────────────────▶ controller
    erasures ────────────▶ ErasureRounds ────────────────────────────────────────▶ controller
    consistent points ───▶ PointRounds ──────────────────────────────────────────▶ controller
    group settings, ─────▶ EntityRounds ─────────────────────────────────────────▶ controller
    users and quotas
    group offsets ───────▶ GroupRounds ──────────────────────────────────────────▶ group coordinators
    share groups ────────▶ ShareGroupRounds ─────────────────────────────────────▶ group coordinators
    deleted offsets ─────▶ DeletionRounds ───────────────────────────────────────▶ group coordinators

A fact is a finding about a partition that the controller records in the metadata, such as a divergence from the
source. A round is one pass of periodic work. docs/recovery/mirrors.md is the manual.
"""

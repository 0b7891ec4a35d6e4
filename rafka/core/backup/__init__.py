"""The objects of a backup: their names and formats, and the code that reads them. `core/node/backup` writes them.

    source         the cluster that is backed up, and the name of its folder in the store
    restore point  a consistent state of the cluster; it builds on the point before it, its parent
    chain          a series of restore points: a full copy, and then only the records appended since
    cut            the committed offsets of one partition in a restore point
    piece          consecutive batches of one partition, copied from the leader's log
    bundle         an object with the pieces that one broker has uploaded at once
    extent         a range of a tiered partition's offsets that is stored in one object
    segment        the backup's copy of an extent's object, or an object of that format made from a local log

A restore point has a partition's older records as segments, if it has any, and the rest as pieces.
"""

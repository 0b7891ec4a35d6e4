"""Finds, reads and redrives dead letters, for the console and the command line.

A *dead letter*, or letter, reports a record that a program has given up on. A *queue* is a topic of letters. To
*redrive* a letter is to append the failed record to its partition again.

letters.py       the facts in a letter, whichever kind of program has written it
reader.py        reads and counts a queue's committed letters
queues.py        lists the queues, with their programs and waiting letters
share_groups.py  the queues that share groups name, and whether the brokers would write to them
sources.py       restores the failed record of a letter
topics.py        creates queues that keep their letters
tracebacks.py    stores and finds the exceptions of a worker's letters
targets.py       refuses the records that would make their topic wrong
plan.py          says what a redrive would do
redrive.py       sends each record once
progress.py      stores which letters were redriven
trimming.py      deletes old letters that no longer wait
"""

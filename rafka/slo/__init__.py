"""Service levels: a probe that measures a cluster from outside, and the account of its measurements."""

"""Moves the wall clock of a Python process ahead, as far as the test broker's has been moved."""

import os
import time

_ahead_ns = int(os.environ["CLOCK_AHEAD_MS"]) * 1_000_000
_real_time_ns = time.time_ns
time.time_ns = lambda: _real_time_ns() + _ahead_ns
time.time = lambda: time.time_ns() / 1e9

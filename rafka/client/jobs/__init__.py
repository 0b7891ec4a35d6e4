"""The topics and records of `rafka.jobs`, and the scripts that look jobs up. They need no task's code."""

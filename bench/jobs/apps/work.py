"""What the jobs do in every queue."""

import os
import time

ADDRESS = os.environ["QUEUE_ADDRESS"]
MARKS = os.open(os.environ["QUEUE_MARKS"], os.O_WRONLY | os.O_APPEND)


def empty() -> None:
    os.write(MARKS, b".")


def double(number: int) -> int:
    return 2 * number


def delayed(due_s: float) -> None:
    os.write(MARKS, b"%f\n" % ((time.time() - due_s) * 1000))

"""Holds processes to a twentieth of a core."""

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from .processes import Process, processor_seconds

# A slow process runs for QUOTA seconds in each PERIOD.
PERIOD = 0.1
QUOTA = PERIOD / 20


def hold_back(process: Process, is_over: threading.Event) -> None:
    """Stops a process whenever it has used its quota, until the end of the period. What it overdraws is paid back."""
    # If this thread had to wait for a core, the process would overdraw, and then pause for twenty times that wait.
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        print("real-time priority is refused: a slow member may pause long enough for an election", file=sys.stderr)
    allowed = processor_seconds(process)
    while not is_over.is_set():
        end = time.monotonic() + PERIOD
        allowed = min(allowed, processor_seconds(process)) + QUOTA
        if processor_seconds(process) < allowed:
            process.send_signal(signal.SIGCONT)
        while processor_seconds(process) < allowed and time.monotonic() < end:
            time.sleep(0.001)
        if processor_seconds(process) >= allowed:
            process.send_signal(signal.SIGSTOP)
        time.sleep(max(0.0, end - time.monotonic()))
    process.send_signal(signal.SIGCONT)


@contextmanager
def throttled(processes: Sequence[Process]) -> Iterator[None]:
    is_over = threading.Event()
    threads = [threading.Thread(target=hold_back, args=(process, is_over)) for process in processes]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()

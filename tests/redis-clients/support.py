"""The nodes' addresses, and helpers that the checks share."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

URLS = os.environ["REDIS_URLS"].split()


def wait_for(description: str, condition: Callable[[], object], seconds: float = 60) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {description}")
        time.sleep(0.1)


@contextmanager
def worker_on(url: str, *command: str) -> Iterator[None]:
    """Runs a worker process that knows only the node at `url`, and checks that it survives."""
    with subprocess.Popen(command, env=os.environ | {"REDIS_URLS": url}) as process:
        try:
            yield
            assert process.poll() is None, f"the worker on {url} exited with {process.returncode}"
        finally:
            process.terminate()

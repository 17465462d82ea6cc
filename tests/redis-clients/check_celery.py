"""Checks Celery with Redis as its broker and result backend, and a worker on each node."""

import unittest
from contextlib import ExitStack

from celery import Celery, Task, chord

from support import URLS, wait_for, worker_on

app = Celery("check_celery", broker=URLS[0], backend=URLS[0])


@app.task
def square(number: int) -> int:
    return number * number


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(bind=True)
def fail_after_retry(task: Task) -> None:
    raise task.retry(exc=ValueError(f"retry {task.request.retries}"), countdown=0.1, max_retries=1)


class Tasks(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        workers = ExitStack()
        cls.addClassCleanup(workers.close)
        for number, url in enumerate(URLS):
            command = f"celery --app check_celery worker --concurrency 2 --hostname worker{number}"
            workers.enter_context(worker_on(url, *command.split()))
        wait_for("every worker to answer a broadcast", lambda: len(app.control.ping()) == len(URLS))

    def test_chain(self) -> None:
        self.assertEqual((square.s(3) | square.s()).delay().get(timeout=60), 81)

    def test_chord(self) -> None:
        result = chord(square.s(number) for number in range(100))(total.s())
        self.assertEqual(result.get(timeout=60), sum(number * number for number in range(100)))

    def test_retry_and_failure(self) -> None:
        self.assertRaisesRegex(ValueError, "retry 1", fail_after_retry.delay().get, timeout=60)

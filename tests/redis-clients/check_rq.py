"""Checks RQ with a worker on each node."""

import unittest
from contextlib import ExitStack
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry, Worker
from rq.job import Job

from support import URLS, wait_for, worker_on

QUEUES = [Queue(connection=Redis.from_url(url)) for url in URLS]


def result_of(job: Job) -> object:
    wait_for(f"{job.description} to finish", lambda: job.is_finished)
    return job.return_value()


class Jobs(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        workers = ExitStack()
        cls.addClassCleanup(workers.close)
        for url in URLS:
            workers.enter_context(worker_on(url, "rq", "worker", "--quiet", "--with-scheduler", "--url", url))
        wait_for("every worker to register", lambda: Worker.count(queue=QUEUES[0]) == len(URLS))

    def test_results(self) -> None:
        jobs = [queue.enqueue("operator.neg", number) for number, queue in enumerate(QUEUES * 10)]
        self.assertEqual([result_of(job) for job in jobs], [-number for number in range(len(jobs))])

    def test_dependency_on_a_scheduled_job(self) -> None:
        first = QUEUES[0].enqueue_in(timedelta(seconds=1), "operator.neg", 1)
        second = QUEUES[1].enqueue("operator.neg", 2, depends_on=first)
        self.assertEqual([result_of(second), first.return_value()], [-2, -1])

    def test_retry_and_failure(self) -> None:
        job = QUEUES[0].enqueue("operator.truediv", 1, 0, retry=Retry(max=1))
        wait_for("the job to fail", lambda: job in QUEUES[1].failed_job_registry)
        job.refresh()
        self.assertEqual(job.retries_left, 0)
        self.assertIn("ZeroDivisionError", job.results()[0].exc_string or "")

"""Checks queues and locks while the leaders of their shards are killed and the shards split."""

import os
import subprocess
import threading
import time
import unittest
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sized
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

import cluster
from support import URLS, wait_for


def faults_at(boundary: bytes) -> list[Callable[[], None]]:
    """Kills the leader, splits the shard, and kills the leader of the new shard."""
    return [partial(fault, boundary) for fault in (cluster.kill_leader_of, cluster.split_at, cluster.kill_leader_of)]


def wait_for_length(results: Sized, length: int) -> None:
    """Times out only without progress. BullMQ takes up to 90 s to recover a job whose worker lost a reply."""
    while (seen := len(results)) < length:
        wait_for(f"result {seen + 1} of {length}", lambda: len(results) > seen, seconds=150)


def inject_faults(boundary: bytes, *loads: Sized) -> None:
    """Requires new results of each load before and after each fault."""

    def wait_for_progress() -> None:
        wait_for("a healthy cluster", cluster.is_healthy)
        for results in loads:
            wait_for_length(results, len(results) + 30)

    wait_for_progress()
    for fault in faults_at(boundary):
        fault()
        wait_for_progress()


@contextmanager
def repeating(step: Callable[[Redis], None]) -> Iterator[list[RedisError]]:
    """Repeats `step` in two threads for each node, and yields the errors that they get."""
    errors: list[RedisError] = []
    stop = threading.Event()

    def repeat(url: str) -> None:
        # A client that resent a write would itself cause duplicates.
        with Redis.from_url(url, retry=Retry(NoBackoff(), 0), socket_timeout=60) as client:
            while not stop.wait(0.01):
                try:
                    step(client)
                except RedisError as error:
                    errors.append(error)
                    # Reconnect first, so that each error stands for one interrupted request.
                    retry(client.ping)

    with ThreadPoolExecutor(2 * len(URLS)) as threads:
        runs = [threads.submit(repeat, url) for url in URLS * 2]
        try:
            yield errors
        finally:
            stop.set()
            for run in runs:
                run.result()
            print(step.__name__, Counter(map(str, errors)))
    assert errors, f"no fault interrupted {step.__name__}"


def retry(read: Callable[[], object]) -> object:
    deadline = time.monotonic() + 60
    while True:
        try:
            return read()
        except RedisError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def unique() -> bytes:
    return uuid.uuid4().hex.encode()


def duplicates(elements: list[bytes]) -> list[bytes]:
    return [element for element, count in Counter(elements).items() if count > 1]


class BullMq(unittest.TestCase):
    JOBS = 20_000

    def test_every_job_completes(self) -> None:
        # After the split, each job moves from `wait` in one shard to `active` and `completed` in the other.
        faults = faults_at(b"bull:faults:m")
        faults.append(partial(cluster.kill_leader_of, b"bull:faults:active"))
        share = self.JOBS // len(faults)
        ran: set[int] = set()

        command = ["node", f"{os.environ['TOOLS']}/bullmq_load.mjs"]
        load = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.addCleanup(load.kill)
        assert load.stdin and load.stdout
        self.addCleanup(load.stdin.close)
        reader = threading.Thread(target=ran.update, args=[map(int, load.stdout)])
        reader.start()

        for index, fault in enumerate(faults):
            wait_for("a healthy cluster", cluster.is_healthy)
            print(share, file=load.stdin, flush=True)
            wait_for_length(ran, index * share + 200)
            fault()
            print(f"{len(ran)} jobs had run after {fault}", flush=True)
            self.assertLess(len(ran), (index + 1) * share - 200, "the queue drained before the fault")

        load.stdin.close()
        wait_for_length(ran, self.JOBS)
        self.assertEqual(load.wait(timeout=150), 0)
        reader.join()
        load.stdout.close()
        self.assertEqual(ran, set(range(self.JOBS)))


class Lock(unittest.TestCase):
    def test_a_lock_never_has_two_holders(self) -> None:
        critical_section = threading.Lock()
        holders: list[bytes] = []
        abandoned: set[bytes] = set()

        # The lock has no timeout, which could excuse a second holder. Instead, the contenders release a token that its
        # owner gave up after an error.
        def contend(client: Redis) -> None:
            lock, token = client.lock("faults:lock"), unique()
            try:
                if lock.acquire(blocking=False, token=token):
                    self.assertTrue(critical_section.acquire(blocking=False), "the lock has two holders")
                    time.sleep(0.02)
                    still_owned = retry(lock.owned)
                    critical_section.release()
                    self.assertTrue(still_owned, "a holder lost the lock")
                    lock.release()
                    holders.append(token)
                elif (holder := client.get(lock.name)) in abandoned:
                    lock.do_release(holder)
            except RedisError:
                abandoned.add(token)
                raise

        with repeating(contend):
            inject_faults(b"faults:lock", holders)


class Consumers(unittest.TestCase):
    LIST, STREAM = "faults:queue:list", "faults:queue:stream"

    def setUp(self) -> None:
        self.produced: list[bytes] = []
        self.popped: list[bytes] = []
        self.read: list[bytes] = []
        self.client: Any = Redis.from_url(URLS[0])
        self.addCleanup(self.client.close)
        self.client.xgroup_create(self.STREAM, "group", mkstream=True)

    def produce(self, client: Redis) -> None:
        element = unique()
        client.rpush(self.LIST, element)
        client.xadd(self.STREAM, {"element": element})
        self.produced.append(element)
        # Slower than the consumers, so that they block.
        time.sleep(0.02)

    def pop(self, client: Any) -> None:
        if reply := client.blpop([self.LIST], timeout=1):
            self.popped.append(reply[1])

    def read_group(self, client: Any) -> None:
        consumer = threading.current_thread().name
        for _, entries in client.xreadgroup("group", consumer, {self.STREAM: ">"}, count=5, block=1000):
            self.read.extend(fields[b"element"] for _, fields in entries)
            client.xack(self.STREAM, "group", *(entry for entry, _ in entries))

    def is_drained(self) -> bool:
        return not self.client.llen(self.LIST) and self.client.xinfo_groups(self.STREAM)[0]["lag"] == 0

    def test_no_element_is_delivered_twice(self) -> None:
        with repeating(self.pop) as interrupted_pops, repeating(self.read_group):
            with repeating(self.produce):
                inject_faults(b"faults:queue", self.popped, self.read)
            wait_for("the consumers to catch up", lambda: retry(self.is_drained))

        self.assertEqual(duplicates(self.popped), [])
        self.assertEqual(duplicates(self.read), [])
        # A lost reply loses a popped element, but a stream entry stays pending.
        self.assertLessEqual(len(set(self.produced) - set(self.popped)), len(interrupted_pops))
        pending = self.client.xautoclaim(self.STREAM, "group", "check", 0, count=len(self.produced))[1]
        self.assertEqual(set(self.produced) - set(self.read) - {fields[b"element"] for _, fields in pending}, set())

"""Checks redis-py's lock, with contenders on each node."""

import unittest
from concurrent.futures import ThreadPoolExecutor

from redis import Redis
from redis.exceptions import LockNotOwnedError

from support import URLS

CLIENTS = [Redis.from_url(url) for url in URLS]


class Locks(unittest.TestCase):
    def test_mutual_exclusion(self) -> None:
        def increment(client: Redis) -> int:
            with client.lock("lock", blocking_timeout=60):
                count = int(client.get("guarded") or 0)
                client.set("guarded", count + 1)
                return count

        with ThreadPoolExecutor(6) as threads:
            self.assertCountEqual(threads.map(increment, CLIENTS * 20), range(len(CLIENTS) * 20))

    def test_extension_and_expiry(self) -> None:
        first, second = (client.lock("lease", timeout=60) for client in CLIENTS[:2])
        self.assertEqual([first.acquire(), second.acquire(blocking=False)], [True, False])
        first.extend(600)
        self.assertGreater(CLIENTS[1].ttl("lease"), 600)
        first.extend(0.1, replace_ttl=True)
        self.assertTrue(second.acquire(blocking_timeout=30))
        self.assertRaises(LockNotOwnedError, first.release)
        second.release()

"""Checks that each strategy of `limits` admits exactly its quota of concurrent requests from all nodes."""

import unittest
from concurrent.futures import ThreadPoolExecutor

from limits import parse
from limits.storage import RedisStorage
from limits.strategies import STRATEGIES

from support import URLS

QUOTA = parse("50/day")


class Limiters(unittest.TestCase):
    def test_quota_and_reset(self) -> None:
        storages = [RedisStorage(url) for url in URLS]
        for name, strategy in STRATEGIES.items():
            with self.subTest(name), ThreadPoolExecutor(12) as threads:
                limiters = [strategy(storage) for storage in storages]
                hits = [threads.submit(limiter.hit, QUOTA, name) for limiter in limiters * QUOTA.amount]
                self.assertEqual(sum(hit.result() for hit in hits), QUOTA.amount)
                self.assertEqual(limiters[0].get_window_stats(QUOTA, name).remaining, 0)
                storages[1].reset()
                self.assertEqual(limiters[0].get_window_stats(QUOTA, name).remaining, QUOTA.amount)

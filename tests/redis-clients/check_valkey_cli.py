"""Checks that valkey-cli finds the biggest key of each type."""

import subprocess
import unittest

from redis import Redis

from support import URLS

TYPES = ["string", "list", "set", "hash", "zset", "stream"]


class Reports(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        with Redis.from_url(URLS[0]) as client, client.pipeline() as pipeline:
            for prefix, size in [("a", 1), ("big", 300), ("z", 2)]:
                for number in range(size):
                    pipeline.append(f"{prefix}-string", "x")
                    pipeline.rpush(f"{prefix}-list", number)
                    pipeline.sadd(f"{prefix}-set", number)
                    pipeline.hset(f"{prefix}-hash", str(number), "x")
                    pipeline.zadd(f"{prefix}-zset", {str(number): number})
                    pipeline.xadd(f"{prefix}-stream", {"number": number})
            pipeline.execute()

    def assert_report(self, option: str, size: str) -> None:
        for url in URLS:
            report = subprocess.check_output(["valkey-cli", "-u", url, option], text=True)
            self.assertIn(f"Sampled {3 * len(TYPES)} keys", report)
            for kind in TYPES:
                self.assertRegex(report, rf"Biggest +{kind} found \W+big-{kind}\W+ has {size} ")

    def test_bigkeys(self) -> None:
        self.assert_report("--bigkeys", "300")

    def test_memkeys(self) -> None:
        self.assert_report("--memkeys", r"\d+")

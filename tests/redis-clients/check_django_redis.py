"""Checks django-redis in database 1, with a cache on each node."""

import unittest
from concurrent.futures import ThreadPoolExecutor

from django.conf import settings
from django.core.cache import caches
from redis import Redis

from support import URLS

settings.configure(CACHES={url: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{url}/1"} for url in URLS})
cache, other = caches[URLS[0]], caches[URLS[1]]


class Cache(unittest.TestCase):
    def setUp(self) -> None:
        cache.clear()

    def test_concurrent_increments(self) -> None:
        cache.set("counter", 0)
        with ThreadPoolExecutor(12) as threads:
            counts = sorted(threads.map(lambda url: caches[url].incr("counter"), URLS * 150))
        self.assertEqual(counts, list(range(1, len(URLS) * 150 + 1)))
        self.assertGreater(other.ttl("counter"), 0)

    def test_database_0_is_separate(self) -> None:
        with Redis.from_url(URLS[0]) as database_0:
            database_0.set(":1:a", "kept")
            cache.set_many({"a": 1, "z": [2]})
            self.assertEqual(other.get_many(["a", "z"]), {"a": 1, "z": [2]})
            cache.clear()
            self.assertEqual([other.keys("*"), database_0.get(":1:a")], [[], b"kept"])

    def test_patterns(self) -> None:
        cache.set_many({"a-old": 1, "a-new": 2, "z-old": 3, "z-new": 4})
        self.assertEqual(other.delete_pattern("*-old"), 2)
        self.assertCountEqual(cache.iter_keys("*"), ["a-new", "z-new"])

    def test_lock(self) -> None:
        with cache.lock("lock"):
            self.assertFalse(other.lock("lock").acquire(blocking=False))
        self.assertTrue(other.lock("lock").acquire(blocking=False))

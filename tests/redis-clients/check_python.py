"""Checks redis-py, and Django's cache and sessions, against the server in REDIS_URL."""

import os
import time
import unittest

import django
import redis
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

URL = os.environ["REDIS_URL"]


class RedisPy(unittest.TestCase):
    def setUp(self) -> None:
        self.client = redis.Redis.from_url(URL)
        self.addCleanup(self.client.close)
        self.client.flushdb()

    def test_data_types(self) -> None:
        self.assertTrue(self.client.mset({"a": 1, "z": b"\x00\xff"}))
        self.assertEqual(self.client.mget("a", "z", "none"), [b"1", b"\x00\xff", None])
        self.client.hset("hash", mapping={"f": "v"})
        self.client.rename("hash", "renamed")
        self.assertEqual(self.client.hgetall("renamed"), {b"f": b"v"})
        self.client.zadd("scores", {"m": 1.5})
        self.assertEqual(self.client.zscore("scores", "m"), 1.5)
        self.assertRaisesRegex(redis.ResponseError, "WRONGTYPE", self.client.get, "scores")

    def test_long_pipeline_and_scan(self) -> None:
        keys = [f"{'az'[number % 2]}{number}".encode() for number in range(2000)]
        pipeline = self.client.pipeline(transaction=False)
        for key in keys:
            pipeline.set(key, key * 100)
        for key in keys:
            pipeline.get(key)
        self.assertEqual(pipeline.execute()[len(keys) :], [key * 100 for key in keys])
        self.assertEqual(list(self.client.scan_iter()), sorted(keys))

    def test_slow_log(self) -> None:
        self.client.config_set("slowlog-log-slower-than", 0)
        self.addCleanup(self.client.config_set, "slowlog-log-slower-than", 10000)
        self.client.set("a", "value")
        self.assertIn("SET a (cause=", str(self.client.slowlog_get(128)))

    def test_watch(self) -> None:
        with self.client.pipeline() as pipeline:
            pipeline.watch("a")
            self.client.set("a", 1)
            pipeline.multi()
            pipeline.incr("z")
            self.assertRaises(redis.WatchError, pipeline.execute)
        self.assertIsNone(self.client.get("z"))

    def test_publish_in_a_transaction(self) -> None:
        with redis.Redis.from_url(os.environ["OTHER_REDIS_URL"]).pubsub() as subscriber:
            subscriber.subscribe("python")
            self.assertEqual(next(subscriber.listen())["type"], "subscribe")
            pipeline = self.client.pipeline()
            pipeline.set("result", 1, ex=60)
            pipeline.publish("python", "done")
            self.assertEqual(pipeline.execute(), [True, 1])
            self.assertEqual(next(subscriber.listen())["data"], b"done")

    def test_introspection(self) -> None:
        self.assertEqual(self.client.info()["redis_mode"], "standalone")
        self.assertEqual(self.client.config_get("databases"), {"databases": "16"})
        self.assertEqual(self.client.client_info()["lib-name"], "redis-py")
        self.assertEqual(self.client.command()["get"]["arity"], 2)


class ClusterMode(unittest.TestCase):
    def test_commands_pipelines_and_scripts(self) -> None:
        with redis.RedisCluster.from_url(URL) as client:
            self.assertEqual([f"redis://{node.name}" for node in client.get_nodes()], [URL])
            self.assertEqual(client.cluster_keyslot("a{tag}"), client.keyslot("tag"))
            client.mset_nonatomic({"a": 1, "z": 2})
            self.assertEqual(client.pipeline().incr("a").incr("z").execute(), [2, 3])
            self.assertEqual(client.eval("return redis.call('get', KEYS[1])", 1, "z"), b"3")
            self.assertCountEqual(client.scan_iter(), [b"a", b"z"])
            # The client asks the server for the keys of this command.
            self.assertFalse(client.xread({"stream": 0}))


class Django(unittest.TestCase):
    def setUp(self) -> None:
        cache.clear()

    def test_cache(self) -> None:
        values = {"a": 1, "z": {"nested": [1, 2]}}
        cache.set_many(values)
        self.assertEqual(cache.get_many(["a", "z", "none"]), values)
        self.assertEqual([cache.add("a", 5), cache.incr("a", 2), cache.touch("a", None)], [False, 3, True])
        cache.delete_many(values)
        self.assertEqual([cache.has_key("a"), cache.get_or_set("z", 7)], [False, 7])

    def test_cache_expiry(self) -> None:
        cache.set_many({"a": 1, "z": 2}, timeout=1)
        time.sleep(1.1)
        self.assertEqual(cache.get_many(["a", "z"]), {})

    def test_sessions(self) -> None:
        for user in range(20):
            session = SessionStore()
            session["user"] = user
            session.save()
            first_key = session.session_key
            session.cycle_key()
            second_key = session.session_key
            self.assertEqual([SessionStore(key).get("user") for key in (first_key, second_key)], [None, user])
            session.flush()
            self.assertFalse(session.exists(second_key))


if __name__ == "__main__":
    backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
    settings.configure(SECRET_KEY="test", CACHES={"default": backend})
    django.setup()
    unittest.main()

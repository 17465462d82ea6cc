"""Checks that the Sentinel clients of five libraries follow the master when its node is lost. As a program, it is one.

Each client writes a key and prints the node's `INFO server` in a loop. Each uses another name for the master.
"""

import os
import re
import subprocess
import sys
import time
import unittest
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from redis import RedisError, Sentinel

import cluster
from support import URLS, wait_for

WORKERS = {
    "redis-py": [sys.executable, __file__],
    "go-redis": ["check-go", "sentinel"],
    "ioredis": ["node", f"{os.environ['TOOLS']}/sentinel_ioredis.mjs"],
    "jedis": ["java", "SentinelWorker", "jedis"],
    "lettuce": ["java", "SentinelWorker", "lettuce"],
}


class Failover(unittest.TestCase):
    def test_clients_follow_the_master(self) -> None:
        with TemporaryDirectory() as directory, ExitStack() as stack:
            for name, command in WORKERS.items():
                log = stack.enter_context(Path(directory, name).open("w"))
                stack.callback(stack.enter_context(subprocess.Popen(command, stdout=log)).kill)

            def wait_for_writes_through(node: str) -> None:
                def arrived(name: str) -> bool:
                    return re.findall(r"thermocline_node:(\S+)", Path(directory, name).read_text())[-1:] == [node]

                for name in WORKERS:
                    wait_for(f"{name} to write through {node}", partial(arrived, name))

            master = cluster.redis_primary()
            wait_for_writes_through(master)
            with cluster.without_node(master):
                wait_for_writes_through(cluster.redis_primary(avoiding=master))


if __name__ == "__main__":
    client = Sentinel([(url.hostname or "", url.port or 0) for url in map(urlsplit, URLS)]).master_for("demo")
    while True:
        with suppress(RedisError):
            client.incr("python")
            print(f"thermocline_node:{client.info('server')['thermocline_node']}", flush=True)
        time.sleep(0.2)

"""Checks that redis_exporter finds the metrics of its dashboards and alerts."""

import socket
import subprocess
import unittest
from contextlib import suppress
from urllib.request import ProxyHandler, build_opener

from redis import Redis

from support import URLS, wait_for

POSITIVE = """up uptime_in_seconds connected_clients max_clients memory_used_bytes memory_used_rss_bytes
    memory_used_peak_bytes memory_max_bytes mem_fragmentation_ratio total_system_memory_bytes cpu_user_seconds_total
    cpu_sys_seconds_total commands_processed_total connections_received_total net_input_bytes_total
    net_output_bytes_total keyspace_hits_total keyspace_misses_total commands_total{cmd="get"}
    commands_duration_seconds_total{cmd="set"} db_keys{db="db0"} db_keys_expiring{db="db0"}"""
PRESENT = """expired_keys_total evicted_keys_total rejected_connections_total blocked_clients tracking_clients
    connected_slaves slowlog_length"""


def scrape(address: str, metrics: dict[str, float]) -> bool:
    with suppress(OSError), build_opener(ProxyHandler({})).open(f"http://{address}/metrics") as response:
        samples = (line.rpartition(" ") for line in response.read().decode().splitlines() if line.startswith("redis_"))
        metrics.update((series.removeprefix("redis_"), float(value)) for series, _, value in samples)
    return metrics.get('db_keys{db="db0"}', 0) > 0


class Exporter(unittest.TestCase):
    def test_usual_metrics(self) -> None:
        with Redis.from_url(URLS[0]) as client:
            client.set("a", 1, ex=600)
            self.assertEqual([client.get("a"), client.get("none")], [b"1", None])
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        flags = [f"--redis.addr={URLS[0]}", f"--web.listen-address={address}", "--include-system-metrics"]
        exporter = self.enterContext(subprocess.Popen(["redis_exporter", *flags]))
        self.addCleanup(exporter.terminate)
        metrics: dict[str, float] = {}
        wait_for("the exporter to count the key", lambda: scrape(address, metrics))
        self.assertEqual([name for name in POSITIVE.split() if metrics.get(name, 0) <= 0], [])
        self.assertEqual([name for name in PRESENT.split() if name not in metrics], [])

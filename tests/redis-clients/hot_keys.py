"""Runs a skewed load with redis-py, and prints the latency of each read in microseconds.

Usage: hot_keys.py URL KEYS CLIENTS SECONDS. The keys 1 to KEYS must exist. `make bench-edge` runs it.
"""

import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import accumulate

import redis

WRITE_SHARE = 0.05
ZIPF_EXPONENT = 0.99


def read_latencies(client: redis.Redis, weights: list[float], deadline: float, seed: int) -> list[int]:
    generator = random.Random(seed)
    latencies = []
    while time.monotonic() < deadline:
        key = str(generator.choices(range(1, len(weights) + 1), cum_weights=weights)[0])
        if generator.random() < WRITE_SHARE:
            client.set(key, b"w" * 1024)
            continue
        sent = time.perf_counter_ns()
        if client.get(key) is None:
            raise LookupError(f"the key {key} is missing")
        latencies.append((time.perf_counter_ns() - sent) // 1000)
    return latencies


def main() -> None:
    keys, clients, seconds = map(int, sys.argv[2:])
    weights = list(accumulate(rank**-ZIPF_EXPONENT for rank in range(1, keys + 1)))
    deadline = time.monotonic() + seconds
    with redis.Redis.from_url(sys.argv[1]) as client, ThreadPoolExecutor(clients) as pool:
        for latencies in pool.map(lambda seed: read_latencies(client, weights, deadline, seed), range(clients)):
            print(*latencies)


if __name__ == "__main__":
    main()

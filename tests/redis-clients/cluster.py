"""Controls the local cluster in THERMOCLINE_HOME. As a program, splits a new cluster into eight shards."""

import base64
import json
import os
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from redis import Redis, RedisError

from support import URLS, wait_for

# The prefix of the stored keys of database 1; see docs/internals/redis-format.md.
DATABASE_1 = bytes.fromhex("fffeffff9c544352e107b65d832ad901") + b"\x01k"

# Each boundary lies between keys that one library uses together. They also separate Sidekiq's keys, and a from z.
BOUNDARIES = [
    b":1:django.contrib.sessions.cachei",
    b"asgispecific.8",
    b"bull:jobs:m",
    b"celery-task-meta-8",
    b"redisson_lock_r",
    b"rq:job:8",
    DATABASE_1 + b":1:m",
]


def thermoctl(*arguments: str, manifest: str = "") -> Any:
    command = [os.environ["THERMOCTL"], "--home", os.environ["THERMOCLINE_HOME"], "--output", "json", *arguments]
    return json.loads(subprocess.check_output(command, input=manifest, text=True))


def start_of(shard: Any) -> bytes:
    start = shard["start"]
    return start.encode() if isinstance(start, str) else base64.b64decode(start["base64"])


def shard_of(key: bytes) -> Any:
    return max((shard for shard in thermoctl("shards")["shards"] if start_of(shard) <= key), key=start_of)


def nodes() -> dict[str, Any]:
    return {node["name"]: node for node in thermoctl("local", "status")["nodes"]}


def is_healthy() -> bool:
    if any(node["state"] != "Ready" for node in nodes().values()):
        return False
    try:
        report = thermoctl("shards")
    except subprocess.CalledProcessError:  # a node is down
        return False
    return not report["partial"] and all(shard.get("leader") and not shard["problems"] for shard in report["shards"])


def migrate(**spec: object) -> None:
    name = f"check-{uuid.uuid4().hex}"
    migration = {
        "apiVersion": "thermocline.dev/v1alpha1",
        "kind": "Migration",
        "metadata": {"name": name},
        "spec": {"cluster": "demo", **spec},
    }
    thermoctl("apply", "--file", "-", manifest=json.dumps(migration))

    def is_complete() -> bool:
        status = thermoctl("get", "migration", name).get("status") or {}
        assert status.get("phase") != "Failed", status
        return status.get("phase") == "Completed"

    wait_for(f"the migration {spec}", is_complete)


def split_at(key: bytes) -> None:
    shard = shard_of(key)
    assert start_of(shard) != key, f"a shard already starts at {key!r}"
    migrate(kind="SplitShard", shard=shard["shard"], atBase64=base64.b64encode(key).decode())
    wait_for(f"a shard that starts at {key!r}", lambda: start_of(shard_of(key)) == key)


def kill_leader_of(key: bytes) -> None:
    """Kills the node that leads the key's shard. The cluster's supervisor restarts it."""
    processes = nodes()
    name = shard_of(key)["leader"]
    pid = processes[name]["process"]
    os.kill(pid, signal.SIGKILL)
    wait_for(f"{name} to exit", lambda: nodes()[name]["process"] != pid)


@contextmanager
def without_node(name: str) -> Iterator[None]:
    """Kills a node, and stops the supervisor from restarting it meanwhile."""
    pid, supervisor = nodes()[name]["process"], thermoctl("local", "status")["supervisor"]
    os.kill(supervisor, signal.SIGSTOP)
    try:
        os.kill(pid, signal.SIGKILL)
        yield
    finally:
        os.kill(supervisor, signal.SIGCONT)
    wait_for("a healthy cluster", is_healthy)


def redis_primary(avoiding: str = "") -> str:
    """The name of the node that Sentinel clients are sent to."""
    names: list[str] = []

    def is_found() -> bool:
        for url in URLS:
            with suppress(RedisError), Redis.from_url(url) as sentinel:
                host, port = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "demo")
                with Redis(host.decode(), int(port)) as primary:
                    names.append(primary.info("server")["thermocline_node"])
                    return names[-1] != avoiding
        return False

    wait_for("a primary", is_found)
    return names[-1]


def transfer_leader_of(key: bytes) -> None:
    shard = shard_of(key)
    replicas = {member["node"] for member in shard["members"] if member["role"] == "data"}
    migrate(kind="TransferLeader", shard=shard["shard"], to=min(replicas - {shard["leader"]}))


if __name__ == "__main__":
    for boundary in BOUNDARIES:
        split_at(boundary)
    # A split leaves both halves with one leader. Transactions should also cross nodes.
    for boundary in BOUNDARIES[::2]:
        transfer_leader_of(boundary)

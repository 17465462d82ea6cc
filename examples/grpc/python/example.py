"""Use Thermocline through generated gRPC stubs. Overwrites and deletes three keys under fruit/.

Usage: python3 example.py HOST:PORT
"""

import itertools
import os
import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing

import grpc

from thermocline.v1 import kv_pb2 as pb
from thermocline.v1.kv_pb2_grpc import KvStub

ATTEMPT_TIMEOUT = 3.0  # seconds
RETRY_TIMEOUT = 30.0  # seconds; a write must not be retried for more than five minutes
MAX_MESSAGE_BYTES = 72 << 20

AnyWrite = pb.PutRequest | pb.DeleteRequest | pb.WriteRequest


class SpansShardsError(Exception):
    """The keys of a batch lie in more than one shard, so the batch cannot be atomic."""


def misrouted(error: grpc.RpcError) -> pb.Misrouted | None:
    """Decode the trailer which says that the request was routed wrongly and had no effect."""
    for entry in error.trailing_metadata() or ():
        if entry.key == "thermocline-misrouted-bin":
            return pb.Misrouted.FromString(entry.value)
    return None


class Retries:
    """The retry state of one request."""

    def __init__(self) -> None:
        self.maybe_applied = False
        self._deadline = time.monotonic() + RETRY_TIMEOUT
        self._backoff = 0.01

    def wait(self, error: grpc.RpcError) -> None:
        """Back off before the next attempt, or raise the error if it is final."""
        if misrouted(error) is None:
            if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                self.maybe_applied = True
            elif error.code() != grpc.StatusCode.RESOURCE_EXHAUSTED:
                raise error
        if time.monotonic() > self._deadline:
            raise error
        time.sleep(random.uniform(0, self._backoff))
        self._backoff = min(2 * self._backoff, 1.0)


def leader_address(shard: pb.ShardRoute) -> str | None:
    """Return the leader's address. If it is unknown, return that of any data replica, which will name the leader."""
    replicas = [replica for replica in shard.replicas if replica.kv and not replica.witness]
    candidates = [replica for replica in replicas if replica.node == shard.leader] or replicas
    return random.choice(candidates).kv if candidates else None


class Client:
    """A minimal client for one thread. It sends everything but scans to one node, which forwards to the leader."""

    def __init__(self, endpoint: str) -> None:
        self._endpoint = endpoint
        self._channels: dict[str, grpc.Channel] = {}
        self._id = os.urandom(16)
        self._sequence = itertools.count(1)

    def close(self) -> None:
        for channel in self._channels.values():
            channel.close()

    def _stub(self, address: str | None = None) -> KvStub:
        address = address or self._endpoint
        if address not in self._channels:
            options = [("grpc.max_receive_message_length", MAX_MESSAGE_BYTES)]
            self._channels[address] = grpc.insecure_channel(address, options)
        return KvStub(self._channels[address])

    def get(self, key: bytes) -> pb.Record | None:
        retries = Retries()
        while True:
            try:
                response = self._stub().Get(pb.GetRequest(key=key), timeout=ATTEMPT_TIMEOUT)
                return response.record if response.HasField("record") else None
            except grpc.RpcError as error:
                retries.wait(error)

    def put(self, key: bytes, value: bytes) -> int:
        """Write a record and return its version."""
        return self._send(self._stub().Put, pb.PutRequest(key=key, value=value), [key]).version

    def delete(self, key: bytes) -> None:
        self._send(self._stub().Delete, pb.DeleteRequest(key=key), [key])

    def write(self, records: Mapping[bytes, bytes], conditions: Sequence[pb.Condition] = ()) -> pb.WriteResponse:
        """Put the records atomically if all conditions hold. A failed condition is a response, not an error."""
        mutations = [pb.Mutation(put=pb.Mutation.Put(key=key, value=value)) for key, value in records.items()]
        keys = [*records, *(condition.key for condition in conditions)]
        return self._send(self._stub().Write, pb.WriteRequest(conditions=conditions, mutations=mutations), keys)

    def _send(self, rpc: Callable[..., pb.WriteResponse], request: AnyWrite, keys: list[bytes]) -> pb.WriteResponse:
        # Every attempt has the same request id, so the shard applies the write only once.
        request.header.request_id.client = self._id
        request.header.request_id.sequence = next(self._sequence)
        retries = Retries()
        while True:
            request.header.retry = retries.maybe_applied
            try:
                return rpc(request, timeout=ATTEMPT_TIMEOUT)
            except grpc.RpcError as error:
                detail = misrouted(error)
                if detail and detail.shards and min(keys) < detail.shards[0].end <= max(keys):
                    raise SpansShardsError(f"the batch spans shards; split it at {detail.shards[0].end!r}") from error
                retries.wait(error)

    def scan(self, start: bytes, end: bytes) -> Iterator[pb.Record]:
        """Yield the records from start up to, but excluding, end. The end must not be empty."""
        # A scan is not forwarded and must stay within one shard. The trailer says where to send it and where to stop.
        address, stop, retries = None, end, Retries()
        while start < end:
            try:
                for chunk in self._stub(address).Scan(pb.ScanRequest(start=start, end=stop), timeout=ATTEMPT_TIMEOUT):
                    for record in chunk.records:
                        yield record
                        start, retries = record.key + b"\0", Retries()  # A retry resumes after this key.
                start, address, stop = stop, None, end
            except grpc.RpcError as error:
                retries.wait(error)
                address, stop = None, end
                if (detail := misrouted(error)) and detail.shards:
                    shard = detail.shards[0]
                    address, stop = leader_address(shard), min(end, shard.end or end)


def outcome(response: pb.WriteResponse) -> str:
    if response.HasField("condition_failed"):
        return f"condition {response.condition_failed.index} failed"
    return "applied"


def show(client: Client, key: bytes) -> None:
    record = client.get(key)
    print(f"get {key.decode()}: {record.value.decode() if record else 'not found'}")


def run(client: Client) -> None:
    try:
        version = client.put(b"fruit/plum", b"green")
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.ABORTED:
            raise
        # The outcome is unknown, typically because a failover hit the client's first write to the shard.
        # This put is safe to repeat. For other writes, read the key first.
        version = client.put(b"fruit/plum", b"green")
    print("put fruit/plum")
    show(client, b"fruit/plum")

    # Compare and swap. The first write changes the version, so the second one fails.
    unchanged = [pb.Condition(key=b"fruit/plum", version_equals=version)]
    print("conditional write with the current version:", outcome(client.write({b"fruit/plum": b"purple"}, unchanged)))
    print("conditional write with an old version:", outcome(client.write({b"fruit/plum": b"blue"}, unchanged)))

    response = client.write({b"fruit/apple": b"red", b"fruit/cherry": b"black"})
    print("batch of fruit/apple and fruit/cherry:", outcome(response))

    for record in client.scan(b"fruit/", b"fruit0"):  # "0" is the byte after "/".
        print(f"scan {record.key.decode()}: {record.value.decode()}")

    for key in (b"fruit/apple", b"fruit/cherry", b"fruit/plum"):
        client.delete(key)
        print("delete", key.decode())
    show(client, b"fruit/plum")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: example.py HOST:PORT")
    try:
        with closing(Client(sys.argv[1])) as client:
            run(client)
    except SpansShardsError as error:
        sys.exit(f"error: {error}")
    except grpc.RpcError as error:
        sys.exit(f"error: {error.code().name}: {error.details()}")


if __name__ == "__main__":
    main()

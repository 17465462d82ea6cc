"""Use Thermocline through generated gRPC stubs. Overwrites and deletes three keys under fruit/.

Usage: python3 example.py HOST:PORT
"""

import itertools
import os
import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

import grpc

from thermocline.v1 import kv_pb2 as pb
from thermocline.v1.kv_pb2_grpc import KvStub

TIMEOUT = 10.0  # seconds for one call; the node waits out a leader change within it
RETRY_TIMEOUT = 30.0  # seconds; a write must not be retried for more than five minutes
TRANSIENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.RESOURCE_EXHAUSTED)
RECEIVE_LIMIT = (("thermocline-max-response-bytes", str(4 << 20)),)  # gRPC's default

AnyWrite = pb.PutRequest | pb.DeleteRequest | pb.WriteRequest


def may_have_applied(error: grpc.RpcError) -> bool:
    """Tell whether a write that failed with a transient error may have taken effect."""
    had_no_effect = any(entry.key == "thermocline-misrouted-bin" for entry in error.trailing_metadata() or ())
    return not had_no_effect and error.code() != grpc.StatusCode.RESOURCE_EXHAUSTED


class Client:
    """A minimal client for one thread. It knows one address and nothing of shards: the node routes every request."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._kv = KvStub(channel)
        self._id = os.urandom(16)
        self._sequence = itertools.count(1)

    def get(self, key: bytes) -> pb.Record | None:
        response = self._kv.Get(pb.GetRequest(key=key), timeout=TIMEOUT)
        return response.record if response.HasField("record") else None

    def batch_get(self, keys: Sequence[bytes]) -> list[pb.Record | None]:
        """Return a result for each key, in order."""
        try:
            response = self._kv.BatchGet(pb.BatchGetRequest(keys=keys), timeout=TIMEOUT, metadata=RECEIVE_LIMIT)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.OUT_OF_RANGE or len(keys) < 2:
                raise
            half = len(keys) // 2  # The response would exceed 4 MiB.
            return self.batch_get(keys[:half]) + self.batch_get(keys[half:])
        return [result.record if result.HasField("record") else None for result in response.results]

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False, limit: int = 0) -> Iterator[pb.Record]:
        """Yield the records from start up to, but excluding, end."""
        for chunk in self._kv.Scan(pb.ScanRequest(start=start, end=end, reverse=reverse, limit=limit)):
            yield from chunk.records

    def put(self, key: bytes, value: bytes) -> int:
        """Write a record and return its version."""
        return self._send(self._kv.Put, pb.PutRequest(key=key, value=value)).version

    def delete(self, key: bytes) -> None:
        self._send(self._kv.Delete, pb.DeleteRequest(key=key))

    def write(self, records: Mapping[bytes, bytes], conditions: Sequence[pb.Condition] = ()) -> pb.WriteResponse:
        """Put the records atomically if all conditions hold. A failed condition is a response, not an error."""
        mutations = [pb.Mutation(put=pb.Mutation.Put(key=key, value=value)) for key, value in records.items()]
        return self._send(self._kv.Write, pb.WriteRequest(conditions=conditions, mutations=mutations))

    def _send(self, rpc: Callable[..., pb.WriteResponse], request: AnyWrite) -> pb.WriteResponse:
        """Send a write, and retry if a node fails or is overloaded. The request id makes the shard apply it once."""
        request.header.request_id.client = self._id
        request.header.request_id.sequence = next(self._sequence)
        give_up, backoff = time.monotonic() + RETRY_TIMEOUT, 0.01
        while True:
            try:
                return rpc(request, timeout=TIMEOUT)
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT or time.monotonic() > give_up:
                    raise
                request.header.retry |= may_have_applied(error)
            time.sleep(random.uniform(0, backoff))
            backoff = min(2 * backoff, 1.0)


def outcome(response: pb.WriteResponse) -> str:
    if response.HasField("condition_failed"):
        return f"condition {response.condition_failed.index} failed"
    return "applied"


def show(operation: str, key: bytes, record: pb.Record | None) -> None:
    print(f"{operation} {key.decode()}: {record.value.decode() if record else 'not found'}")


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
    show("get", b"fruit/plum", client.get(b"fruit/plum"))

    # Compare and swap. The first write changes the version, so the second one fails.
    unchanged = [pb.Condition(key=b"fruit/plum", version_equals=version)]
    print("conditional write with the current version:", outcome(client.write({b"fruit/plum": b"purple"}, unchanged)))
    print("conditional write with an old version:", outcome(client.write({b"fruit/plum": b"blue"}, unchanged)))

    response = client.write({b"fruit/apple": b"red", b"fruit/cherry": b"black"})
    print("batch of fruit/apple and fruit/cherry:", outcome(response))

    # These reads may span any number of shards.
    keys = [b"fruit/plum", b"fruit/kiwi", b"fruit/apple"]
    for key, result in zip(keys, client.batch_get(keys), strict=True):
        show("batch get", key, result)
    for record in client.scan(b"fruit/", b"fruit0"):  # "0" is the byte after "/".
        show("scan", record.key, record)
    for record in client.scan(b"fruit/", b"fruit0", reverse=True, limit=2):
        show("reverse scan", record.key, record)

    for key in (b"fruit/apple", b"fruit/cherry", b"fruit/plum"):
        client.delete(key)
        print("delete", key.decode())
    show("get", b"fruit/plum", client.get(b"fruit/plum"))


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: example.py HOST:PORT")
    try:
        with grpc.insecure_channel(sys.argv[1]) as channel:
            run(Client(channel))
    except grpc.RpcError as error:
        sys.exit(f"error: {error.code().name}: {error.details()}")


if __name__ == "__main__":
    main()

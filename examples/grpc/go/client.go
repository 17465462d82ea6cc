package main

import (
	"bytes"
	"cmp"
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"thermocline.dev/examples/grpc/kvpb"
)

const (
	attemptTimeout  = 3 * time.Second
	retryTimeout    = 30 * time.Second // A write must not be retried for more than five minutes.
	maxMessageBytes = 72 << 20
)

// ErrSpansShards means that the keys of a batch lie in more than one shard, so the batch cannot be atomic.
var ErrSpansShards = errors.New("the batch spans shards")

// Client is a minimal client for one goroutine. It sends everything but scans to one node, which forwards to the leader.
type Client struct {
	endpoint string
	kv       kvpb.KvClient
	conns    map[string]*grpc.ClientConn
	id       [16]byte
	sequence uint64
}

// NewClient returns a client of the node at endpoint, which is host:port.
func NewClient(endpoint string) (*Client, error) {
	c := &Client{endpoint: endpoint, conns: map[string]*grpc.ClientConn{}}
	crand.Read(c.id[:]) // It never fails.
	var err error
	c.kv, err = c.stub(endpoint)
	return c, err
}

// Close closes all connections.
func (c *Client) Close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}

func (c *Client) stub(address string) (kvpb.KvClient, error) {
	if c.conns[address] == nil {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)))
		if err != nil {
			return nil, err
		}
		c.conns[address] = conn
	}
	return kvpb.NewKvClient(c.conns[address]), nil
}

// Get returns the key's record, or nil if the key does not exist.
func (c *Client) Get(ctx context.Context, key []byte) (*kvpb.Record, error) {
	var response *kvpb.GetResponse
	err := retry(ctx, func(ctx context.Context, a *attempt) (err error) {
		response, err = c.kv.Get(ctx, &kvpb.GetRequest{Key: key}, grpc.Trailer(&a.trailer))
		return err
	})
	return response.GetRecord(), err
}

// Put writes a record and returns its version.
func (c *Client) Put(ctx context.Context, key, value []byte) (uint64, error) {
	request := &kvpb.PutRequest{Header: c.header(), Key: key, Value: value}
	response, err := send(ctx, c.kv.Put, request, key)
	return response.GetVersion(), err
}

// Delete deletes a record.
func (c *Client) Delete(ctx context.Context, key []byte) error {
	_, err := send(ctx, c.kv.Delete, &kvpb.DeleteRequest{Header: c.header(), Key: key}, key)
	return err
}

// Write puts the records atomically if all conditions hold. A failed condition is a response, not an error.
func (c *Client) Write(ctx context.Context, records map[string]string, conditions ...*kvpb.Condition) (*kvpb.WriteResponse, error) {
	request := &kvpb.WriteRequest{Header: c.header(), Conditions: conditions}
	var keys [][]byte
	for key, value := range records {
		put := &kvpb.Mutation_Put{Key: []byte(key), Value: []byte(value)}
		request.Mutations = append(request.Mutations, &kvpb.Mutation{Kind: &kvpb.Mutation_Put_{Put: put}})
		keys = append(keys, put.Key)
	}
	for _, condition := range conditions {
		keys = append(keys, condition.Key)
	}
	return send(ctx, c.kv.Write, request, keys...)
}

// Scan visits the records from start up to, but excluding, end. The end must not be empty.
func (c *Client) Scan(ctx context.Context, start, end []byte, visit func(*kvpb.Record)) error {
	for bytes.Compare(start, end) < 0 {
		err := retry(ctx, func(ctx context.Context, a *attempt) error {
			// A scan is not forwarded and must stay within one shard. The trailer says where to send it and where to stop.
			stop := end
			if shardEnd := a.shard.GetEnd(); len(shardEnd) > 0 && bytes.Compare(shardEnd, end) < 0 {
				stop = shardEnd
			}
			kv, err := c.stub(cmp.Or(leaderAddress(a.shard), c.endpoint))
			if err != nil {
				return err
			}
			stream, err := kv.Scan(ctx, &kvpb.ScanRequest{Start: start, End: stop})
			if err != nil {
				return err
			}
			for progressed := false; ; {
				chunk, err := stream.Recv()
				switch {
				case errors.Is(err, io.EOF):
					start = stop
					return nil
				case err != nil && progressed:
					return nil // Resume after the last key. A permanent error recurs there.
				case err != nil:
					a.trailer = stream.Trailer()
					return err
				}
				for _, record := range chunk.Records {
					visit(record)
					start, progressed = slices.Concat(record.Key, []byte{0}), true
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// header returns a new request id. Every attempt of a write has the same one, so the shard applies the write only once.
func (c *Client) header() *kvpb.RequestHeader {
	c.sequence++
	return &kvpb.RequestHeader{RequestId: &kvpb.RequestId{Client: c.id[:], Sequence: c.sequence}}
}

// send sends a write of the given keys, with retries.
func send[R interface{ GetHeader() *kvpb.RequestHeader }](
	ctx context.Context,
	rpc func(context.Context, R, ...grpc.CallOption) (*kvpb.WriteResponse, error),
	request R,
	keys ...[]byte,
) (response *kvpb.WriteResponse, err error) {
	slices.SortFunc(keys, bytes.Compare)
	err = retry(ctx, func(ctx context.Context, a *attempt) (err error) {
		// The batch spans shards if the end of the first key's shard falls between its keys.
		if i, _ := slices.BinarySearchFunc(keys, a.shard.GetEnd(), bytes.Compare); 0 < i && i < len(keys) {
			return fmt.Errorf("%w; split it at %q", ErrSpansShards, a.shard.End)
		}
		request.GetHeader().Retry = a.maybeApplied
		response, err = rpc(ctx, request, grpc.Trailer(&a.trailer))
		return err
	})
	return response, err
}

// attempt is the retry state of one request.
type attempt struct {
	maybeApplied bool             // An earlier attempt may have been applied.
	shard        *kvpb.ShardRoute // The route from the previous attempt's trailer, or nil.
	trailer      metadata.MD      // The call stores its trailer here.
}

// retry repeats call with backoff until it succeeds, fails permanently or runs out of time.
func retry(ctx context.Context, call func(context.Context, *attempt) error) error {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	var a attempt
	for backoff := 10 * time.Millisecond; ; backoff = min(2*backoff, time.Second) {
		attemptCtx, cancelAttempt := context.WithTimeout(ctx, attemptTimeout)
		err := call(attemptCtx, &a)
		cancelAttempt()

		misrouted := a.trailer.Get("thermocline-misrouted-bin")
		a.shard, a.trailer = nil, nil
		switch code := status.Code(err); {
		case len(misrouted) > 0: // The request was routed wrongly and had no effect.
			var detail kvpb.Misrouted
			if proto.Unmarshal([]byte(misrouted[0]), &detail) == nil && len(detail.Shards) > 0 {
				a.shard = detail.Shards[0]
			}
		case code == codes.Unavailable, code == codes.DeadlineExceeded:
			a.maybeApplied = true
		case code != codes.ResourceExhausted:
			return err // Success or a permanent error.
		}
		select {
		case <-time.After(rand.N(backoff)):
		case <-ctx.Done():
			return err
		}
	}
}

// leaderAddress returns the leader's address. If it is unknown, it returns that of any data replica, which will name the leader.
func leaderAddress(shard *kvpb.ShardRoute) string {
	var others []string
	for _, replica := range shard.GetReplicas() {
		if replica.Witness || replica.Kv == "" {
			continue
		}
		if replica.Node == shard.Leader {
			return replica.Kv
		}
		others = append(others, replica.Kv)
	}
	if len(others) == 0 {
		return ""
	}
	return others[rand.N(len(others))]
}

package main

import (
	"context"
	crand "crypto/rand"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"thermocline.dev/examples/grpc/kvpb"
)

const (
	timeout      = 10 * time.Second // For one call. The node waits out a leader change within it.
	retryTimeout = 30 * time.Second // A write must not be retried for more than five minutes.
	receiveLimit = "4194304"        // gRPC's default, in bytes.
)

// Client is a minimal client for one goroutine. It knows one address and nothing of shards: the node routes every request.
type Client struct {
	conn     *grpc.ClientConn
	kv       kvpb.KvClient
	id       [16]byte
	sequence uint64
}

// NewClient returns a client of the node or load balancer at endpoint, which is host:port.
func NewClient(endpoint string) (*Client, error) {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	c := &Client{conn: conn, kv: kvpb.NewKvClient(conn)}
	crand.Read(c.id[:]) // It never fails.
	return c, nil
}

// Close closes the connection.
func (c *Client) Close() {
	c.conn.Close()
}

// Get returns the key's record, or nil if the key does not exist.
func (c *Client) Get(ctx context.Context, key []byte) (*kvpb.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := c.kv.Get(ctx, &kvpb.GetRequest{Key: key})
	return response.GetRecord(), err
}

// BatchGet returns a record or nil for each key, in order.
func (c *Client) BatchGet(ctx context.Context, keys [][]byte) ([]*kvpb.Record, error) {
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	callCtx = metadata.AppendToOutgoingContext(callCtx, "thermocline-max-response-bytes", receiveLimit)
	response, err := c.kv.BatchGet(callCtx, &kvpb.BatchGetRequest{Keys: keys})
	if status.Code(err) == codes.OutOfRange && len(keys) > 1 { // The response would exceed 4 MiB.
		first, err := c.BatchGet(ctx, keys[:len(keys)/2])
		if err != nil {
			return nil, err
		}
		second, err := c.BatchGet(ctx, keys[len(keys)/2:])
		if err != nil {
			return nil, err
		}
		return append(first, second...), nil
	}
	var records []*kvpb.Record
	for _, result := range response.GetResults() {
		records = append(records, result.Record)
	}
	return records, err
}

// Scan visits the records of a range in order.
func (c *Client) Scan(ctx context.Context, request *kvpb.ScanRequest, visit func(*kvpb.Record)) error {
	stream, err := c.kv.Scan(ctx, request)
	if err != nil {
		return err
	}
	for {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, record := range chunk.Records {
			visit(record)
		}
	}
}

// Put writes a record and returns its version.
func (c *Client) Put(ctx context.Context, key, value []byte) (uint64, error) {
	response, err := send(ctx, c.kv.Put, &kvpb.PutRequest{Header: c.header(), Key: key, Value: value})
	return response.GetVersion(), err
}

// Delete deletes a record.
func (c *Client) Delete(ctx context.Context, key []byte) error {
	_, err := send(ctx, c.kv.Delete, &kvpb.DeleteRequest{Header: c.header(), Key: key})
	return err
}

// Write puts the records atomically if all conditions hold. A failed condition is a response, not an error.
func (c *Client) Write(ctx context.Context, records map[string]string, conditions ...*kvpb.Condition) (*kvpb.WriteResponse, error) {
	request := &kvpb.WriteRequest{Header: c.header(), Conditions: conditions}
	for key, value := range records {
		put := &kvpb.Mutation_Put{Key: []byte(key), Value: []byte(value)}
		request.Mutations = append(request.Mutations, &kvpb.Mutation{Kind: &kvpb.Mutation_Put_{Put: put}})
	}
	return send(ctx, c.kv.Write, request)
}

// header returns a new request id. Every attempt of a write has the same one, so the shard applies the write only once.
func (c *Client) header() *kvpb.RequestHeader {
	c.sequence++
	return &kvpb.RequestHeader{RequestId: &kvpb.RequestId{Client: c.id[:], Sequence: c.sequence}}
}

// send sends a write, and retries with backoff if a node fails or is overloaded.
func send[R interface{ GetHeader() *kvpb.RequestHeader }](
	ctx context.Context,
	rpc func(context.Context, R, ...grpc.CallOption) (*kvpb.WriteResponse, error),
	request R,
) (*kvpb.WriteResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	for backoff := 10 * time.Millisecond; ; backoff = min(2*backoff, time.Second) {
		var trailer metadata.MD
		callCtx, cancelCall := context.WithTimeout(ctx, timeout)
		response, err := rpc(callCtx, request, grpc.Trailer(&trailer))
		cancelCall()
		switch status.Code(err) {
		case codes.Unavailable, codes.DeadlineExceeded:
			if len(trailer.Get("thermocline-misrouted-bin")) == 0 {
				request.GetHeader().Retry = true // This attempt may have been applied.
			}
		case codes.ResourceExhausted:
		default:
			return response, err // Success or a permanent error.
		}
		select {
		case <-time.After(rand.N(backoff)):
		case <-ctx.Done():
			return nil, err
		}
	}
}

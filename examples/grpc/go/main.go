// This program uses Thermocline through generated gRPC stubs. It overwrites and deletes three keys under fruit/.
//
// Usage:
//
//	go run . HOST:PORT
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"thermocline.dev/examples/grpc/kvpb"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: go run . HOST:PORT")
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal("error: ", err)
	}
}

func run(ctx context.Context, endpoint string) error {
	client, err := NewClient(endpoint)
	if err != nil {
		return err
	}
	defer client.Close()

	plum := []byte("fruit/plum")
	version, err := client.Put(ctx, plum, []byte("green"))
	if status.Code(err) == codes.Aborted {
		// The outcome is unknown, typically because a failover hit the client's first write to the shard.
		// This put is safe to repeat. For other writes, read the key first.
		version, err = client.Put(ctx, plum, []byte("green"))
	}
	if err != nil {
		return err
	}
	fmt.Println("put fruit/plum")
	if err := show(ctx, client, plum); err != nil {
		return err
	}

	// Compare and swap. The first write changes the version, so the second one fails.
	unchanged := &kvpb.Condition{Key: plum, Expected: &kvpb.Condition_VersionEquals{VersionEquals: version}}
	response, err := client.Write(ctx, map[string]string{"fruit/plum": "purple"}, unchanged)
	if err != nil {
		return err
	}
	fmt.Println("conditional write with the current version:", outcome(response))
	response, err = client.Write(ctx, map[string]string{"fruit/plum": "blue"}, unchanged)
	if err != nil {
		return err
	}
	fmt.Println("conditional write with an old version:", outcome(response))

	response, err = client.Write(ctx, map[string]string{"fruit/apple": "red", "fruit/cherry": "black"})
	if err != nil {
		return err
	}
	fmt.Println("batch of fruit/apple and fruit/cherry:", outcome(response))

	// "0" is the byte after "/".
	err = client.Scan(ctx, []byte("fruit/"), []byte("fruit0"), func(record *kvpb.Record) {
		fmt.Printf("scan %s: %s\n", record.Key, record.Value)
	})
	if err != nil {
		return err
	}

	for _, key := range []string{"fruit/apple", "fruit/cherry", "fruit/plum"} {
		if err := client.Delete(ctx, []byte(key)); err != nil {
			return err
		}
		fmt.Println("delete", key)
	}
	return show(ctx, client, plum)
}

func show(ctx context.Context, client *Client, key []byte) error {
	record, err := client.Get(ctx, key)
	if err != nil {
		return err
	}
	if record == nil {
		fmt.Printf("get %s: not found\n", key)
	} else {
		fmt.Printf("get %s: %s\n", key, record.Value)
	}
	return nil
}

func outcome(response *kvpb.WriteResponse) string {
	if failed := response.ConditionFailed; failed != nil {
		return fmt.Sprintf("condition %d failed", failed.Index)
	}
	return "applied"
}

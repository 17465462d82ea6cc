// Checks go-redis against the server in REDIS_URL. An argument selects another mode or library.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal[T any](actual, expected T) {
	if !reflect.DeepEqual(actual, expected) {
		log.Panicf("got %v, expected %v", actual, expected)
	}
}

func main() {
	checks := map[string]func(context.Context){
		"":          standalone,
		"cluster":   clusterMode,
		"sentinel":  followSentinels,
		"rueidis":   func(ctx context.Context) { caching(ctx, openRueidis) },
		"valkey-go": func(ctx context.Context) { caching(ctx, openValkey) },
	}
	checks[strings.Join(os.Args[1:], " ")](context.Background())
}

func addresses() []string {
	return strings.Fields(strings.ReplaceAll(os.Getenv("REDIS_URLS"), "redis://", ""))
}

// followSentinels is a worker of check_sentinel.py.
func followSentinels(ctx context.Context) {
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "go", SentinelAddrs: addresses()})
	for range time.Tick(200 * time.Millisecond) {
		if client.Incr(ctx, "go").Err() == nil {
			fmt.Println(client.Info(ctx, "server").Val())
		}
	}
}

func clusterMode(ctx context.Context) {
	client := redis.NewClusterClient(must(redis.ParseClusterURL(os.Getenv("REDIS_URL"))))
	must(client.TxPipelined(ctx, func(pipeline redis.Pipeliner) error {
		pipeline.Set(ctx, "a{tag}", 1, 0)
		pipeline.Set(ctx, "z{tag}", 2, 0)
		return nil
	}))
	sum := redis.NewScript("return redis.call('get', KEYS[1]) + redis.call('get', KEYS[2])")
	equal(must(sum.Run(ctx, client, []string{"a{tag}", "z{tag}"}).Int()), 3)
	equal(must(client.DBSize(ctx).Result()), 2)
	equal(must(client.ClusterShards(ctx).Result())[0].Slots, []redis.SlotRange{{Start: 0, End: 16383}})
}

func standalone(ctx context.Context) {
	client := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	other := redis.NewClient(must(redis.ParseURL(os.Getenv("OTHER_REDIS_URL"))))
	must(client.FlushDB(ctx).Result())

	increment := func(pipeline redis.Pipeliner) error {
		pipeline.Incr(ctx, "a")
		pipeline.Incr(ctx, "z")
		return nil
	}
	must(client.Set(ctx, "z", 1, time.Hour).Result())
	must(client.Pipelined(ctx, increment))
	must(client.TxPipelined(ctx, increment))
	equal(must(client.MGet(ctx, "a", "z", "none").Result()), []any{"2", "3", nil})
	must(client.HSet(ctx, "hash", "f", "v").Result())
	equal(must(client.HGetAll(ctx, "hash").Result()), map[string]string{"f": "v"})
	member := redis.Z{Score: 1.5, Member: "m"}
	must(client.ZAdd(ctx, "scores", member).Result())
	equal(must(client.ZRangeWithScores(ctx, "scores", 0, -1).Result()), []redis.Z{member})
	equal(must(client.Command(ctx).Result())["get"].ReadOnly, true)

	var keys []string
	for scan := client.Scan(ctx, 0, "", 1).Iterator(); scan.Next(ctx); {
		keys = append(keys, scan.Val())
	}
	equal(keys, []string{"a", "hash", "scores", "z"})

	conflict := func(tx *redis.Tx) error {
		must(other.Incr(ctx, "a").Result())
		_, err := tx.TxPipelined(ctx, increment)
		return err
	}
	equal[error](client.Watch(ctx, conflict, "a"), redis.TxFailedErr)

	must(client.ConfigSet(ctx, "slowlog-log-slower-than", "0").Result())
	must(client.Get(ctx, "a").Result())
	isGet := func(entry redis.SlowLog) bool { return slices.Equal(entry.Args[:2], []string{"GET", "a"}) }
	equal(slices.ContainsFunc(must(client.SlowLogGet(ctx, -1).Result()), isGet), true)
	must(client.ConfigSet(ctx, "slowlog-log-slower-than", "10000").Result())

	subscriber := other.Subscribe(ctx, "go")
	must(subscriber.Receive(ctx))
	equal(must(client.Publish(ctx, "go", "hello").Result()), 1)
	equal(must(subscriber.ReceiveMessage(ctx)).Payload, "hello")
}

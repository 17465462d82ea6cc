package main

import (
	"context"
	"log"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/valkey-io/valkey-go"
)

// cache returns a key's value, and whether it came from the client's own cache.
type cache func(key string) (string, bool)

func openRueidis(ctx context.Context, addresses []string) cache {
	client := must(rueidis.NewClient(rueidis.ClientOption{InitAddress: addresses}))
	if len(addresses) == 1 {
		// In cluster mode, the library would refuse keys of different slots.
		must(client.Do(ctx, client.B().Mget().Key("a", "z").Build()).ToArray())
	}
	return func(key string) (string, bool) {
		result := client.DoCache(ctx, client.B().Get().Key(key).Cache(), time.Hour)
		if rueidis.IsRedisNil(result.Error()) {
			return "", result.IsCacheHit()
		}
		return must(result.ToString()), result.IsCacheHit()
	}
}

func openValkey(ctx context.Context, addresses []string) cache {
	client := must(valkey.NewClient(valkey.ClientOption{InitAddress: addresses}))
	if len(addresses) == 1 {
		// In cluster mode, the library would refuse keys of different slots.
		must(client.Do(ctx, client.B().Mget().Key("a", "z").Build()).ToArray())
	}
	return func(key string) (string, bool) {
		result := client.DoCache(ctx, client.B().Get().Key(key).Cache(), time.Hour)
		if valkey.IsValkeyNil(result.Error()) {
			return "", result.IsCacheHit()
		}
		return must(result.ToString()), result.IsCacheHit()
	}
}

// caching checks a client of each node, and one with all addresses, against writes through each node.
func caching(ctx context.Context, open func(context.Context, []string) cache) {
	caches := []cache{open(ctx, addresses())}
	for _, address := range addresses() {
		caches = append(caches, open(ctx, []string{address}))
	}
	untilCached := func(expected string) {
		for _, read := range caches {
			for _, key := range []string{"a", "z"} {
				for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
					value, isHit := read(key)
					if value == expected && isHit {
						break
					}
					if time.Now().After(deadline) {
						log.Panicf("%s is %q instead of %q; cached: %v", key, value, expected, isHit)
					}
				}
			}
		}
	}
	untilCached("")
	for _, address := range addresses() {
		writer := redis.NewClient(&redis.Options{Addr: address})
		must(writer.MSet(ctx, "a", address, "z", address).Result())
		untilCached(address)
		must(writer.FlushDB(ctx).Result())
		untilCached("")
	}
}

import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;

/** Checks Jedis against the server in REDIS_URL: pooled and with a single connection, or in cluster mode. */
public class Check {
  public static void main(String[] arguments) {
    if (List.of(arguments).contains("cluster")) {
      clusterMode(URI.create(System.getenv("REDIS_URL")));
      return;
    }
    try (var client = RedisClient.create(URI.create(System.getenv("REDIS_URL")));
        var other = new Jedis(URI.create(System.getenv("OTHER_REDIS_URL")))) {
      client.flushDB();
      data(client);
      transactions(client, other);
      messages(client, other);
    }
  }

  static void clusterMode(URI seed) {
    try (var client = RedisClusterClient.create(new HostAndPort(seed.getHost(), seed.getPort()))) {
      equal(client.getClusterNodes().size(), 1);
      try (var pipeline = client.pipelined()) {
        pipeline.set("a", "1");
        pipeline.set("z", "2");
      }
      equal(client.get("a"), "1");
      equal(client.evalsha(client.scriptLoad("return redis.call('incr', KEYS[1])"), 1, "z"), 3L);
    }
  }

  static void data(RedisClient client) {
    client.mset("a", "1", "z", "2");
    equal(client.mget("a", "z", "none"), Arrays.asList("1", "2", null));
    try (var pipeline = client.pipelined()) {
      pipeline.hset("hash", "f", "v");
      pipeline.zadd("scores", 1.5, "m");
      pipeline.expire("z", 600);
    }
    equal(client.hgetAll("hash"), Map.of("f", "v"));
    equal(client.zrangeWithScores("scores", 0, -1).get(0).getScore(), 1.5);
    equal(client.scanIteration(1, "*").collect(new ArrayList<>()), List.of("a", "hash", "scores", "z"));
  }

  static void transactions(RedisClient client, Jedis other) {
    other.watch("a");
    try (var transaction = client.multi()) {
      transaction.incr("a");
      transaction.incr("z");
      equal(transaction.exec(), List.of(2L, 3L));
    }
    try (var transaction = other.multi()) {
      transaction.incr("z");
      equal(transaction.exec(), null);
    }
  }

  static void messages(RedisClient client, Jedis other) {
    var listener =
        new JedisPubSub() {
          @Override
          public void onSubscribe(String channel, int subscriptions) {
            equal(other.publish(channel, "hello"), 1L);
          }

          @Override
          public void onMessage(String channel, String message) {
            equal(message, "hello");
            unsubscribe();
          }
        };
    client.subscribe(listener, "java");
  }

  static void equal(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) {
      throw new AssertionError("got " + actual + ", expected " + expected);
    }
  }
}

import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import java.util.Arrays;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.exceptions.JedisException;

/** A worker of check_sentinel.py, with Jedis or Lettuce. */
public class SentinelWorker {
  public static void main(String[] arguments) throws InterruptedException {
    var addresses = System.getenv("REDIS_URLS").replace("redis://", "").split(" ");
    var step = arguments[0].equals("jedis") ? jedis(addresses) : lettuce(addresses);
    while (true) {
      try {
        System.out.println(step.get());
      } catch (JedisException | RedisException error) {
        System.err.println(error);
      }
      Thread.sleep(200);
    }
  }

  static Supplier<String> jedis(String[] addresses) {
    Set<HostAndPort> sentinels = Arrays.stream(addresses).map(HostAndPort::from).collect(Collectors.toSet());
    var client = RedisSentinelClient.builder().masterName("jedis").sentinels(sentinels).build();
    return () -> {
      client.incr("jedis");
      return client.info("server");
    };
  }

  static Supplier<String> lettuce(String[] addresses) {
    var uri = RedisURI.create("redis-sentinel://" + String.join(",", addresses) + "#lettuce");
    var commands = io.lettuce.core.RedisClient.create(uri).connect().sync();
    return () -> {
      commands.incr("lettuce");
      return commands.info("server");
    };
  }
}

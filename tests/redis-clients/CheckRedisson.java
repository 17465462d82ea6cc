import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Checks Redisson's locks, with a client on each node. */
public class CheckRedisson {
  static final int ROUNDS = 20;

  public static void main(String[] arguments) throws Exception {
    var clients = Arrays.stream(System.getenv("REDIS_URLS").split(" ")).map(CheckRedisson::connect).toList();
    try {
      contend(clients, client -> client.getLock("lock"));
      contend(clients, client -> client.getFairLock("fair"));
      contend(clients, client -> client.getFencedLock("fenced"));
      contend(clients, client -> client.getReadWriteLock("document").writeLock());
      readers(clients);
    } finally {
      clients.forEach(RedissonClient::shutdown);
    }
  }

  static RedissonClient connect(String url) {
    var config = new Config();
    config.useSingleServer().setAddress(url);
    return Redisson.create(config);
  }

  static void contend(List<RedissonClient> clients, Function<RedissonClient, RLock> lockOf) throws Exception {
    var threads = Executors.newCachedThreadPool();
    try {
      var tasks = clients.stream().<Callable<Void>>map(client -> () -> increment(client, lockOf.apply(client)));
      for (var task : threads.invokeAll(tasks.toList())) {
        task.get();
      }
    } finally {
      threads.shutdown();
    }
    long count = clients.get(0).getAtomicLong("guarded").getAndDelete();
    require(count == ROUNDS * clients.size(), "an increment under the lock was lost");
  }

  static Void increment(RedissonClient client, RLock lock) throws InterruptedException {
    var counter = client.getAtomicLong("guarded");
    for (int round = 0; round < ROUNDS; round++) {
      // Shorter than the lease of 30 s, so only the message of an unlock ends the wait.
      require(lock.tryLock(25, TimeUnit.SECONDS), "no unlock woke the waiter of " + lock.getName());
      require(lock.tryLock() && lock.getHoldCount() == 2, "the lock is not reentrant");
      lock.unlock();
      counter.set(counter.get() + 1);
      lock.unlock();
    }
    return null;
  }

  static void readers(List<RedissonClient> clients) {
    var locks = clients.stream().map(client -> client.getReadWriteLock("document")).toList();
    var writer = locks.get(0).writeLock();
    locks.forEach(lock -> require(lock.readLock().tryLock(), "a reader excluded a reader"));
    require(!writer.tryLock(), "a writer joined the readers");
    locks.forEach(lock -> lock.readLock().unlock());
    require(writer.tryLock(), "the readers did not release the lock");
    writer.unlock();
  }

  static void require(boolean condition, String failure) {
    if (!condition) {
      throw new AssertionError(failure);
    }
  }
}

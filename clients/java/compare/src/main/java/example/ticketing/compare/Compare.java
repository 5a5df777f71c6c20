package example.ticketing.compare;

import example.ticketing.Server;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Lock-unlock pairs per second beside Redisson. The contenders take short turns in rotating order, and each ratio
 * compares turns of one round, so that other load on the machine hits them alike.
 */
public final class Compare {
  private static final int WARM_UP_ROUNDS = 5;
  private static final int ROUNDS = 9;
  private static final long TURN_NANOS = 350_000_000;

  private Compare() {}

  /** Starts both servers, without persistence, and prints a table of medians. */
  public static void main(String[] args) throws Exception {
    int port;
    try (ServerSocket free = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      port = free.getLocalPort();
    }
    Process redis =
        new ProcessBuilder("redis-server", "--bind", "127.0.0.1", "--port", "" + port, "--save", "").start();
    try (Server server = new Server("MAX_HOLD=1h")) {
      if (redis.inputReader().lines().noneMatch(line -> line.contains("Ready to accept"))) {
        throw new IOException("redis-server has exited");
      }
      Config config = new Config();
      config.useSingleServer().setAddress("redis://127.0.0.1:" + port);
      RedissonClient redisson = Redisson.create(config);
      try {
        List<Function<String, Lock>> all = List.of(server.client()::getLock, redisson::getLock, redisson::getFairLock);
        System.out.println("| threads | keys | Ticketing | RLock | fair lock | ratio to RLock | ratio to fair lock |");
        System.out.println("|---:|---:|---:|---:|---:|---:|---:|");
        compare(all, 64, 64, 2 * WARM_UP_ROUNDS);
        compare(all, 64, 1, WARM_UP_ROUNDS);
        compare(all, 1, 1, WARM_UP_ROUNDS);
      } finally {
        redisson.shutdown();
      }
    } finally {
      redis.destroy();
    }
  }

  private static void compare(List<Function<String, Lock>> all, int threads, int keys, int warmUp) throws Exception {
    double[][] rounds = new double[warmUp + ROUNDS][all.size()];
    ExecutorService pool = Executors.newFixedThreadPool(threads);
    try {
      for (int round = 0; round < rounds.length; round++) {
        for (int i = 0; i < all.size(); i++) {
          int who = (round + i) % all.size();
          rounds[round][who] = turn(pool, all.get(who), threads, keys);
        }
      }
    } finally {
      pool.shutdownNow();
    }
    System.out.printf(Locale.ROOT, "| %d | %d | %,.0f | %,.0f | %,.0f | %.1f | %.1f |%n", threads, keys,
        median(rounds, r -> r[0]), median(rounds, r -> r[1]), median(rounds, r -> r[2]),
        median(rounds, r -> r[0] / r[1]), median(rounds, r -> r[0] / r[2]));
  }

  private static double turn(ExecutorService pool, Function<String, Lock> locks, int threads, int keys)
      throws Exception {
    long begun = System.nanoTime();
    List<Future<Long>> counts = new ArrayList<>();
    for (int i = 0; i < threads; i++) {
      Lock lock = locks.apply("key-" + i % keys);
      counts.add(pool.submit(() -> {
        long pairs = 0;
        for (; System.nanoTime() - begun < TURN_NANOS; pairs++) {
          lock.lock();
          lock.unlock();
        }
        return pairs;
      }));
    }
    long total = 0;
    for (Future<Long> count : counts) {
      total += count.get();
    }
    return total * 1e9 / (System.nanoTime() - begun);
  }

  private static double median(double[][] rounds, Function<double[], Double> figure) {
    return Arrays.stream(rounds).skip(rounds.length - ROUNDS).map(figure).sorted().toList().get(ROUNDS / 2);
  }
}

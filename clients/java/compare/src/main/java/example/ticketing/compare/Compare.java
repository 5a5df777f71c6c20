package example.ticketing.compare;

import example.ticketing.Server;
import example.ticketing.TicketingClient;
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
import java.util.function.IntFunction;
import java.util.function.ToDoubleFunction;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Benchmarks lock/unlock pairs per second against Redisson's locks and a bare socket. The contenders run for short
 * time slices in rotating order. Each ratio compares slices of one round, so other load affects both sides alike.
 */
public final class Compare {
  /** The first configuration also warms up the JIT compiler. */
  private static final int FIRST_WARM_UP_ROUNDS = 25;
  private static final int WARM_UP_ROUNDS = 5;
  private static final int ROUNDS = 15;
  private static final long SLICE_NANOS = 200_000_000;

  private Compare() {}

  /** One lock and unlock. */
  private interface Pair {
    void run() throws Exception;
  }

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
        System.out.println("| threads | keys | `hold` | `RLock` | fair lock | bare socket"
            + " | ratio to `RLock` | ratio to fair lock | ratio to bare socket |");
        System.out.println("|---:".repeat(9) + "|");
        compare(server, redisson, 64, 64, FIRST_WARM_UP_ROUNDS);
        compare(server, redisson, 64, 1, WARM_UP_ROUNDS);
        compare(server, redisson, 1, 1, 2 * WARM_UP_ROUNDS);
      } finally {
        redisson.shutdown();
      }
    } finally {
      redis.destroy();
    }
  }

  private static void compare(Server server, RedissonClient redisson, int threads, int keys, int warmUp)
      throws Exception {
    ExecutorService pool = Executors.newFixedThreadPool(threads);
    int port = Integer.parseInt(server.address.substring(server.address.lastIndexOf(':') + 1));
    try (TicketingClient client = server.client(); BareSocket bare = new BareSocket(port, threads)) {
      List<IntFunction<Pair>> all = new ArrayList<>();
      all.add(thread -> holding(client, "key-" + thread % keys));
      all.add(thread -> locking(redisson.getLock("key-" + thread % keys)));
      all.add(thread -> locking(redisson.getFairLock("key-" + thread % keys)));
      if (keys == threads) { // the bare socket does not wait for a key
        all.add(thread -> () -> bare.pair(thread));
      }
      double[][] rounds = new double[warmUp + ROUNDS][all.size()];
      for (int round = 0; round < rounds.length; round++) {
        for (int i = 0; i < all.size(); i++) {
          int who = (round + i) % all.size();
          rounds[round][who] = runSlice(pool, all.get(who), threads);
        }
      }
      print(threads, keys, Arrays.copyOfRange(rounds, warmUp, rounds.length));
    } finally {
      pool.shutdownNow();
    }
  }

  private static Pair holding(TicketingClient client, String key) {
    return () -> client.hold(key).close();
  }

  private static Pair locking(Lock lock) {
    return () -> {
      lock.lock();
      lock.unlock();
    };
  }

  /** Returns the pairs per second of one time slice. A contender maps a thread's number to its pair. */
  private static double runSlice(ExecutorService pool, IntFunction<Pair> contender, int threads) throws Exception {
    long begun = System.nanoTime();
    List<Future<Long>> counts = new ArrayList<>();
    for (int i = 0; i < threads; i++) {
      Pair pair = contender.apply(i);
      counts.add(pool.submit(() -> {
        long pairs = 0;
        for (; System.nanoTime() - begun < SLICE_NANOS; pairs++) {
          pair.run();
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

  /** Each round has the rates of hold, RLock, the fair lock and, if it ran, the bare socket, in that order. */
  private static void print(int threads, int keys, double[][] rounds) {
    boolean hasBare = rounds[0].length > 3;
    System.out.println(String.join(" | ", "| " + threads, "" + keys,
        median("%,.0f", rounds, r -> r[0]), median("%,.0f", rounds, r -> r[1]), median("%,.0f", rounds, r -> r[2]),
        hasBare ? median("%,.0f", rounds, r -> r[3]) : "",
        median("%.1f", rounds, r -> r[0] / r[1]), median("%.1f", rounds, r -> r[0] / r[2]),
        hasBare ? median("%.2f", rounds, r -> r[0] / r[3]) : "") + " |");
  }

  private static String median(String format, double[][] rounds, ToDoubleFunction<double[]> figure) {
    double[] sorted = Arrays.stream(rounds).mapToDouble(figure).sorted().toArray();
    return String.format(Locale.ROOT, format, sorted[sorted.length / 2]);
  }
}

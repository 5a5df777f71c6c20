package example.ticketing;

import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Tracks which thread holds which keys, to reject a nested hold that would deadlock on itself (§8.3). {@code keys} is
 * space-separated. {@code limit} is the maximum number of holders; 1 is exclusive.
 */
final class Nesting {
  private final Map<Claim, Holds> claims = new ConcurrentHashMap<>();

  private record Claim(Thread thread, String key) {}

  private record Holds(int count, boolean exclusive) {
    Holds plus(Holds other) {
      return count + other.count == 0 ? null : new Holds(count + other.count, exclusive);
    }
  }

  void check(String keys, int limit) {
    for (String key : keys.split(" ")) {
      Holds outer = claims.get(new Claim(Thread.currentThread(), key));
      if (outer != null && (outer.exclusive() || limit == 1)) {
        throw new NotExecutedException(
            "this thread already holds \"" + key + "\", and would wait for itself; only FencedLock is reentrant"
                + "; for a ticket that moves to another thread, use acquire with autoExtend and longWait");
      }
    }
  }

  boolean hasAny(String keys) {
    return Arrays.stream(keys.split(" ")).anyMatch(key -> claims.containsKey(new Claim(Thread.currentThread(), key)));
  }

  /** Adds a hold (change is 1) or removes one (-1). */
  void adjust(Thread thread, String keys, int limit, int change) {
    for (String key : keys.split(" ")) {
      claims.merge(new Claim(thread, key), new Holds(change, limit == 1), Holds::plus);
    }
  }
}

package example.ticketing;

import java.util.Arrays;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Tracks which thread holds which keys, to reject a nested hold that would deadlock on itself (§8.3). {@code keys} is
 * space-separated. {@code limit} is the maximum number of holders; 1 is exclusive. Changes need the engine's lock, and
 * can be repeated after an Error.
 */
final class Nesting {
  private final Map<Claim, Set<Lease>> claims = new ConcurrentHashMap<>();

  /** Generated methods would initialize JDK classes at their first call, which a full heap can leave unusable. */
  private record Claim(Thread thread, String key) {
    @Override
    public boolean equals(Object other) {
      return other instanceof Claim claim && thread.equals(claim.thread) && key.equals(claim.key);
    }

    @Override
    public int hashCode() {
      return 31 * thread.hashCode() + key.hashCode();
    }
  }

  void check(String keys, int limit) {
    for (String key : keys.split(" ")) {
      Lease outer = findOwn(key);
      if (outer != null && (outer.options.limit == 1 || limit == 1)) {
        throw new NotExecutedException(
            "this thread already holds \"" + key + "\", and would wait for itself; only FencedLock is reentrant"
                + "; for a ticket that moves to another thread, use acquire with autoExtend and longWait");
      }
    }
  }

  boolean hasAny(String keys) {
    return Arrays.stream(keys.split(" ")).anyMatch(key -> findOwn(key) != null);
  }

  void add(Thread thread, Lease lease) {
    for (String key : lease.keys.split(" ")) {
      claims.computeIfAbsent(new Claim(thread, key), claim -> ConcurrentHashMap.newKeySet(1)).add(lease);
    }
  }

  void remove(Thread thread, Lease lease) {
    for (String key : lease.keys.split(" ")) {
      claims.computeIfPresent(new Claim(thread, key), (claim, leases) -> {
        leases.remove(lease);
        return leases.isEmpty() ? null : leases;
      });
    }
  }

  /** Returns a lease by which this thread holds the key, or null. */
  private Lease findOwn(String key) {
    for (Lease lease : claims.getOrDefault(new Claim(Thread.currentThread(), key), Set.of())) {
      if (!lease.isHolderGone()) {
        return lease;
      }
    }
    return null;
  }
}

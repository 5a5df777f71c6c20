package example.ticketing;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Records which threads hold a {@link FencedLock} of one client. All its instances share this, to be reentrant. */
final class FencedLocks {
  final Map<Thread, Map<String, FencedLock.Entry>> entries = new ConcurrentHashMap<>();

  private final Courier courier;
  private Event lastSweep; // set when the latest sweep has ended; null before the first

  FencedLocks(Courier courier) {
    this.courier = courier;
  }

  /**
   * Forgets threads that have exited without unlocking. The timer calls this under the engine's lock. Virtual threads
   * lock the map, so the timer only reads it.
   */
  void maybeSweep() {
    boolean sweeping = lastSweep != null && !lastSweep.isSet();
    if (sweeping || entries.keySet().stream().allMatch(Thread::isAlive)) {
      return;
    }
    Event swept = new Event();
    courier.send(new Courier.Errand(Courier.Kind.WATCH, () -> {
      try {
        entries.keySet().removeIf(thread -> !thread.isAlive());
      } finally {
        swept.set();
      }
    }));
    lastSweep = swept;
  }
}

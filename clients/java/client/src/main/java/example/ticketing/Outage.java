package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/**
 * Warns when lead reaches no server. It never fails for that, and would look like a standby (§6.3). It runs under the
 * engine's lock.
 */
final class Outage {
  /** From the first failed connection. A failover is over by then. */
  private static final long WARN_AFTER = 5 * SECOND;

  /** The keys of the calls of lead that run. */
  private final List<String> candidacies = new ArrayList<>();
  private final Consumer<String> log;
  /** When the first connection failed, or null. */
  private Long began;
  private boolean warned;

  Outage(Consumer<String> log) {
    this.log = log;
  }

  void watch(String key) {
    candidacies.add(key);
  }

  void unwatch(String key) {
    candidacies.remove(key);
  }

  /** A connection has ended before its hello was answered. */
  void handleFailure(String reason, long now) {
    if (candidacies.isEmpty()) {
      end();
    } else if (began == null) {
      began = now;
    } else if (now - began >= WARN_AFTER && !warned) {
      warned = true;
      log.accept("lead of \"" + candidacies.get(0) + "\" reaches no server, and keeps trying: " + reason);
    }
  }

  void end() {
    began = null;
    warned = false;
  }
}

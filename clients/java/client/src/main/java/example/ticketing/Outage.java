package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/**
 * Logs one warning per outage while {@link TicketingClient#lead} cannot reach any server. That call retries forever,
 * so it would otherwise look like a healthy standby (§6.2). Guarded by the engine's lock.
 */
final class Outage {
  /** Longer than a failover takes. */
  private static final long WARN_AFTER = 5 * SECOND;

  /** The keys of the running lead calls. */
  private final List<String> candidacies = new ArrayList<>();
  private final Consumer<String> log;
  /** When the first connection failed, or null. */
  private Long startedAt;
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

  /** Records a connection that failed before its handshake was complete. */
  void handleFailure(String reason, long now) {
    if (candidacies.isEmpty()) {
      end();
    } else if (startedAt == null) {
      startedAt = now;
    } else if (now - startedAt >= WARN_AFTER && !warned) {
      warned = true;
      log.accept("lead of \"" + candidacies.get(0) + "\" reaches no server, and keeps trying: " + reason);
    }
  }

  void end() {
    startedAt = null;
    warned = false;
  }
}

package example.ticketing.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.Server;
import example.ticketing.Shortage;
import example.ticketing.TicketingClient;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockingTaskExecutor;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** The heap fills up during a run of a job, and the JVM lives on. */
class FullHeapTest {
  enum Scenario { AFTER_THE_GRANT, AT_UNLOCK, AT_EARLY_UNLOCK }

  @ParameterizedTest
  @EnumSource
  void keyIsFreedUnlessItIsToBeKept(Scenario scenario, @TempDir Path dir) throws Exception {
    try (Server server = new Server("MAX_HOLD=1h")) {
      Shortage.runChild(Program.class, server, scenario, dir);
    }
  }

  /** The child process. */
  static final class Program {
    private static final Duration LONG = Duration.ofMinutes(10); // outlasts the test

    private final TicketingClient client;
    private final LockingTaskExecutor executor;

    private Program(String address) {
      client = TicketingClient.create(address);
      executor = new DefaultLockingTaskExecutor(new TicketingLockProvider(client, ""));
    }

    public static void main(String[] args) {
      Shortage.freeHeap(); // loads the class
      new Program(args[0]).run(Scenario.valueOf(args[1]));
    }

    private void run(Scenario scenario) {
      String key = runUntilFailure(scenario);
      assertTrue(new TicketingLockProvider(client).lock(configure("other", Duration.ZERO)).isPresent());
      if (scenario == Scenario.AT_EARLY_UNLOCK) {
        assertEquals(1, client.inspect(key).holders());
      } else {
        Server.until(() -> client.inspect(key).holders() == 0);
      }
    }

    /** Returns the key of the failed run. A run can succeed, if another thread frees memory at that moment. */
    private String runUntilFailure(Scenario scenario) {
      Runnable job = Shortage::fillHeap;
      for (String key = "k"; true; key += "k") {
        LockConfiguration configuration = switch (scenario) {
          case AFTER_THE_GRANT -> fillHeapOnceGranted(key);
          case AT_UNLOCK -> configure(key, Duration.ZERO);
          case AT_EARLY_UNLOCK -> configure(key, LONG);
        };
        try {
          executor.executeWithLock(job, configuration);
        } catch (OutOfMemoryError | InternalError expected) { // the JDK may wrap it while it links a lambda
          return key;
        } finally {
          Shortage.freeHeap();
        }
      }
    }

    private static LockConfiguration configure(String key, Duration lockAtLeastFor) {
      return new LockConfiguration(Instant.now(), key, LONG, lockAtLeastFor);
    }

    /** The provider reads lockAtMostFor between the grant and setting the expiry. */
    private LockConfiguration fillHeapOnceGranted(String key) {
      return new LockConfiguration(Instant.now(), key, LONG, Duration.ZERO) {
        @Override
        public Duration getLockAtMostFor() {
          if (client.inspect(key).holders() > 0) {
            Shortage.fillHeap();
          }
          return super.getLockAtMostFor();
        }
      };
    }
  }
}

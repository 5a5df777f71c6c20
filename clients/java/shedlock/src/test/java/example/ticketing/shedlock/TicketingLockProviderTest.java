package example.ticketing.shedlock;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.Log;
import example.ticketing.NotExecutedException;
import example.ticketing.Options;
import example.ticketing.Server;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import example.ticketing.UnavailableException;
import example.ticketing.UnsupportedException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** ShedLock's own suite, and the limits of the server. */
class TicketingLockProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
  private final Server server = new Server("MAX_HOLD=1h");
  private final TicketingClient client = server.client();
  private final TicketingLockProvider provider = new TicketingLockProvider(client);

  @AfterEach
  void stop() {
    server.close();
  }

  @Override
  protected ExtensibleLockProvider getLockProvider() {
    return provider;
  }

  @Override
  protected void assertLocked(String name) {
    assertEquals(1, client.inspect("shedlock/" + name).holders());
  }

  @Override
  protected void assertUnlocked(String name) {
    // On a loaded machine, the timer of a lock of some milliseconds is late.
    assertTrue(client.inspect("shedlock/" + name).left().toMillis() <= 1000);
    Server.until(() -> client.inspect("shedlock/" + name).holders() == 0);
  }

  /** Allows for a late timer too: the server then frees the key within a second. */
  @Override
  protected void doTestShouldLockAtLeastFor(int sleepForMs) throws InterruptedException {
    super.doTestShouldLockAtLeastFor(sleepForMs + 1000);
  }

  @Test
  void lockMayLastMaxHoldAndHaveSpaces() {
    SimpleLock lock = provider.lock(lockConfig("nightly report", ofHours(1), ofHours(1))).orElseThrow();
    assertTrue(client.inspect("shedlock/nightly%20report").left().toMinutes() >= 58);
    lock.unlock();
    assertTrue(client.inspect("shedlock/nightly%20report").left().toMinutes() >= 58);
  }

  /** ShedLock releases after a success. For a scheduled job, the server would report that as an unfinished run. */
  @Test
  void unlockRaisesNoAlarm(@TempDir Path dir) throws Exception {
    Path log = Files.createFile(dir.resolve("history.log"));
    try (Server logging = new Server("MAX_HOLD=1h", "HISTORY_LOG=" + log)) {
      TicketingClient own = logging.client();
      var locks = new TicketingLockProvider(own);
      locks.lock(lockConfig("released", ofSeconds(600), ZERO)).orElseThrow().unlock();
      locks.lock(lockConfig("extended", ofSeconds(600), ZERO)).orElseThrow().extend(ofSeconds(900), ZERO).orElseThrow()
          .unlock();
      locks.lock(lockConfig("kept", ofSeconds(600), ofSeconds(1))).orElseThrow().unlock();
      locks.lock(lockConfig("expired", ofSeconds(1), ZERO)).orElseThrow();
      Server.until(() -> own.inspect("shedlock/kept").holders() + own.inspect("shedlock/expired").holders() == 0);
      own.hold("job", Options.defaults().keep(ofSeconds(600)), Ticket::release);

      Server.until(() -> !unfinishedRuns(log).isEmpty());
      assertTrue(unfinishedRuns(log).getFirst().contains("\"job\""), unfinishedRuns(log).toString());
    }
  }

  private static List<String> unfinishedRuns(Path log) {
    try {
      return Files.readAllLines(log).stream().filter(line -> line.contains("\"unkept\":true")).toList();
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  @Test
  void timeAboveMaxHoldIsAnError() {
    SimpleLock lock = provider.lock(lockConfig("k")).orElseThrow();
    assertThrows(UnsupportedException.class, () -> provider.lock(lockConfig("k", ofSeconds(3601), ZERO)));
    try (Log log = new Log()) {
      assertEquals(Optional.empty(), lock.extend(ofHours(2), ZERO));
      log.await("cannot extend \"k\".*MAX_HOLD");
    }
    assertLocked("k");
    lock.unlock();
    assertUnlocked("k");
  }

  @Test
  void extensionOutlastsAnOutageWhileTheLockLasts(@TempDir Path state) throws Exception {
    try (Server stored = new Server("MAX_HOLD=1h", "STATE_DIR=" + state, "LISTEN_ADDR=127.0.0.46:0")) {
      var own = new TicketingLockProvider(stored.client());
      SimpleLock lock = own.lock(lockConfig("long", ofSeconds(600), ZERO)).orElseThrow();
      SimpleLock brief = own.lock(lockConfig("brief", ofSeconds(5), ZERO)).orElseThrow();
      stored.kill();
      var extension = new FutureTask<>(() -> lock.extend(ofSeconds(1200), ZERO));
      new Thread(extension).start();
      assertEquals(Optional.empty(), brief.extend(ofSeconds(5), ZERO));
      assertThrows(TimeoutException.class, () -> extension.get(11, TimeUnit.SECONDS)); // one try takes 15 s
      stored.start();
      assertTrue(extension.get().isPresent());
      assertTrue(stored.client().inspect("shedlock/long").left().toSeconds() > 900);
    }
  }

  @Test
  void closeGivesAJobASecondToUnlock() {
    provider.lock(lockConfig("k")).orElseThrow();
    long begun = System.nanoTime();
    client.close();
    assertTrue(System.nanoTime() - begun >= 900_000_000, "the job has had no time to return");
  }

  @Test
  void unlockAfterAFailedOneOnlyWarns() {
    SimpleLock lock = provider.lock(lockConfig("twice")).orElseThrow();
    client.close();
    assertThrows(NotExecutedException.class, lock::unlock);
    try (Log log = new Log()) {
      lock.unlock();
      log.await("shedlock/twice\" is closed");
    }
  }

  @Test
  void missingMaxHoldOrServerIsAnError() {
    try (Server plain = new Server("MAX_HOLD=0s", "LISTEN_ADDR=127.0.0.45:0")) { // no other test reuses a port there
      var own = new TicketingLockProvider(plain.client());
      var failure = assertThrows(UnsupportedException.class, () -> own.lock(lockConfig("k", ofSeconds(1), ZERO)));
      assertTrue(failure.getMessage().contains("MAX_HOLD"));
      plain.kill();
      assertThrows(UnavailableException.class, () -> new TicketingLockProvider(plain.client()).lock(lockConfig("k")));
    }
  }
}

package example.ticketing.shedlock;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.Inspection;
import example.ticketing.Server;
import example.ticketing.TicketingClient;
import example.ticketing.TicketingException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.io.TempDir;

/** A job ends while its server is down. The server has the lock on disk, and nobody but the provider frees it. */
class FailedUnlockTest {
  private static final Duration AT_MOST = ofMinutes(10);
  /** A release fails after 5 s, so an outage of this length takes more than one try. */
  private static final Duration LONGER_THAN_A_RELEASE = ofSeconds(6);

  private Server server;
  private TicketingClient client;
  /** The lock's name, which differs between the tests because they look for threads by it. */
  private String name;

  @BeforeEach
  void start(@TempDir Path state, TestInfo test) {
    server = new Server("MAX_HOLD=1h", "STATE_DIR=" + state, "LISTEN_ADDR=127.0.0.47:0");
    client = server.client();
    name = test.getTestMethod().orElseThrow().getName();
  }

  @AfterEach
  void stop() {
    releasers().forEach(Thread::interrupt);
    server.close();
  }

  @Test
  void keyIsFreedOnceTheServerIsBack() throws InterruptedException {
    failToUnlock(lock(ZERO));
    Thread.sleep(LONGER_THAN_A_RELEASE.toMillis());
    server.start();
    Server.until(() -> holders() == 0);
    Server.until(() -> releasers().isEmpty());
  }

  /** The unlock fails after 15 s, so lockAtLeastFor ends during the next try. */
  @Test
  void keyIsFreedIfLockAtLeastForEndsDuringTheOutage() throws InterruptedException {
    failToUnlock(lock(ofSeconds(17)));
    Thread.sleep(2_000 + LONGER_THAN_A_RELEASE.toMillis());
    server.start();
    Server.until(() -> holders() == 0);
    Server.until(() -> releasers().isEmpty());
  }

  /** The unlock fails after 15 s, so the server is back well before lockAtLeastFor. */
  @Test
  void keyIsNotFreedBeforeLockAtLeastFor() {
    Duration atLeast = ofSeconds(25);
    long begun = System.nanoTime();
    failToUnlock(lock(atLeast));
    server.start();
    Server.until(() -> holders() == 0);
    Duration locked = Duration.ofNanos(System.nanoTime() - begun);
    assertTrue(locked.compareTo(atLeast) >= 0, "the key was free after " + locked + ", want at least " + atLeast);
    Server.until(() -> releasers().isEmpty());
  }

  /** A release long after the outage could meet another holder with the same token, on a server without its state. */
  @Test
  void retriesEndOnceTheServerHasKeptTheKey() {
    Duration atLeast = ofMinutes(5);
    failToUnlock(lock(atLeast));
    server.start();
    Server.until(() -> releasers().isEmpty());
    Duration left = inspect().left();
    Duration most = atLeast.minusSeconds(10); // the unlock has failed after 15 s
    assertTrue(left.compareTo(most) <= 0, "the key stays locked for " + left + ", want at most " + most);
    assertEquals(1, holders(), "holders before lockAtLeastFor");
  }

  @Test
  void retriesEndAtLockAtMostFor() {
    var configuration = new LockConfiguration(Instant.now(), name, ofSeconds(12), ZERO);
    failToUnlock(new TicketingLockProvider(client).lock(configuration).orElseThrow());
    Server.until(() -> releasers().isEmpty());
  }

  @Test
  void secondFailedUnlockStartsNoFurtherThread() {
    SimpleLock lock = lock(ofMinutes(5));
    failToUnlock(lock);
    Thread releaser = onlyReleaser();
    assertThrows(TicketingException.class, lock::unlock);
    assertEquals(List.of(releaser), releasers());
  }

  /** Above 250 s, the ticket schedules no release of its own. */
  @Test
  void lockThatAwaitsItsReleaseCannotBeExtended() {
    SimpleLock lock = lock(ofMinutes(5));
    failToUnlock(lock);
    server.start();
    assertEquals(Optional.empty(), lock.extend(AT_MOST, ZERO));
    assertEquals(1, holders(), "holders before lockAtLeastFor");
  }

  @Test
  void closeEndsTheRetriesOfARelease() {
    assertThatCloseEndsTheRetries(lock(ZERO));
  }

  @Test
  void closeEndsTheRetriesOfAKeep() {
    assertThatCloseEndsTheRetries(lock(ofMinutes(5)));
  }

  private void assertThatCloseEndsTheRetries(SimpleLock lock) {
    failToUnlock(lock);
    Thread releaser = onlyReleaser();
    client.close();
    Server.until(() -> !releaser.isAlive());
    server.start();
    assertEquals(1, holders(), "holders after the close");
  }

  @Test
  void interruptEndsTheRetries() {
    failToUnlock(lock(ZERO));
    Thread releaser = onlyReleaser();
    assertTrue(releaser.isDaemon(), "the thread is no daemon, so it would keep the JVM alive");
    releaser.interrupt();
    Server.until(() -> !releaser.isAlive());
  }

  @Test
  void successfulUnlockStartsNoThread() {
    lock(ofMinutes(5)).unlock();
    assertEquals(List.of(), releasers());
  }

  private SimpleLock lock(Duration atLeast) {
    var configuration = new LockConfiguration(Instant.now(), name, AT_MOST, atLeast);
    return new TicketingLockProvider(client).lock(configuration).orElseThrow();
  }

  private void failToUnlock(SimpleLock lock) {
    server.kill();
    assertThrows(TicketingException.class, lock::unlock);
  }

  private int holders() {
    return inspect().holders();
  }

  private Inspection inspect() {
    try (TicketingClient observer = server.client()) {
      return observer.inspect("shedlock/" + name);
    }
  }

  private List<Thread> releasers() {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> thread.getName().equals("ticketing-unlock-" + name)).toList();
  }

  private Thread onlyReleaser() {
    List<Thread> threads = releasers();
    assertEquals(1, threads.size(), "threads that repeat the unlock");
    return threads.get(0);
  }
}

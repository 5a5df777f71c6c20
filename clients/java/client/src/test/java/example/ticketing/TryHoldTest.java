package example.ticketing;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** tryHold skips its work only if the key is held (client-rules.md §8.8). */
class TryHoldTest extends Rig {
  private static final Options DEFAULTS = Options.defaults();
  private static final Options KEEP = DEFAULTS.keep(ofHours(1));
  private static final Work<RuntimeException> FORBIDDEN = ticket -> fail("the work has run, want it not to");
  private static final Work<RuntimeException> NOTHING = ticket -> { };

  @Test
  void runsTheWorkUnderFreeKeys() throws Exception {
    List<Integer> seen = new ArrayList<>();
    assertTrue(client.tryHold("k", ticket -> seen.add(holders())));
    assertTrue(client.tryHold(List.of("a", "k"), DEFAULTS, ticket -> seen.add(holders())));
    assertEquals(List.of(1, 1), seen);
    assertEquals(0, holders());
  }

  @Test
  void skipsHeldKey() throws Exception {
    other.acquire("k", ZERO, LONG);
    assertFalse(client.tryHold("k", FORBIDDEN));
    assertFalse(client.tryHold("k", DEFAULTS.waitUpTo(ofSeconds(1)), FORBIDDEN));
  }

  @Test
  void skipsKeptKey() throws Exception {
    assertTrue(other.tryHold("k", KEEP, NOTHING));
    assertFalse(client.tryHold("k", FORBIDDEN));
  }

  @Test
  void skipsKeyThatWaitingSetHasReserved() throws Exception {
    other.acquire("k", ZERO, LONG);
    new Task<>(() -> other.hold(List.of("a", "k"), LONG));
    awaitWaiters(1);
    assertFalse(client.tryHold("a", FORBIDDEN));
  }

  @Test
  void skipsSetWithOneHeldKey() throws Exception {
    other.acquire("k", ZERO, LONG);
    assertFalse(client.tryHold(List.of("a", "k"), DEFAULTS, FORBIDDEN));
  }

  @Test
  void skipsFullSemaphore() throws Exception {
    other.acquire("k", ZERO, LONG.limit(2));
    assertTrue(client.tryHold("k", DEFAULTS.limit(2), NOTHING));
    other.acquire("k", ZERO, LONG.limit(2));
    assertFalse(client.tryHold("k", DEFAULTS.limit(2), FORBIDDEN));
  }

  @Test
  void doesNotWaitByDefault() throws Exception {
    try (Server small = new Server("MAX_HOLD=1h", "MAX_WAITERS=1")) {
      TicketingClient locks = small.client();
      locks.acquire("k", ZERO, LONG);
      new Task<>(() -> locks.hold("k", LONG));
      Server.until(() -> locks.inspect("k").waiters() == 1); // now a call that waits is refused
      assertFalse(locks.tryHold("k", FORBIDDEN));
      assertFalse(locks.tryHold("k", KEEP, FORBIDDEN));
      assertThrows(BusyException.class, () -> locks.tryHold("k", LONG, FORBIDDEN));
    }
  }

  @Test
  void failsInAnOutage() {
    server.kill();
    assertThrows(UnavailableException.class, () -> client.tryHold("k", DEFAULTS.waitUpTo(ofSeconds(1)), FORBIDDEN));
  }

  @Test
  void failsIfAnOutageBeginsDuringTheWait() throws Exception {
    other.acquire("k", ZERO, LONG);
    var waiting = new Task<>(() -> client.tryHold("k", DEFAULTS.waitUpTo(ofSeconds(5)), FORBIDDEN));
    awaitWaiters(1);
    server.kill();
    assertInstanceOf(IndeterminateException.class, waiting.failure());
  }

  @Test
  void failsInThePauseAfterCrash(@TempDir Path dir) throws Exception {
    try (Server durable = new Server("MAX_HOLD=1h", "STATE_DIR=" + dir)) {
      durable.client().acquire("before-the-crash", ZERO, LONG);
      durable.kill();
      Files.delete(dir.resolve("run")); // loses the page of holds, as a reboot does
      durable.start();
      TicketingClient locks = durable.client();
      for (Options options : List.of(DEFAULTS, DEFAULTS.waitUpTo(ofSeconds(1)))) {
        assertSays("pauses", assertThrows(UnavailableException.class, () -> locks.tryHold("k", options, FORBIDDEN)));
      }
    }
  }

  @Test
  void failsAtFullServer() throws Exception {
    try (Server small = new Server("MAX_HOLD=1h", "MAX_KEYS=1")) {
      small.client().acquire("another", ZERO, LONG);
      assertThrows(BusyException.class, () -> small.client().tryHold("k", FORBIDDEN));
    }
  }

  @Test
  void failsAtFullQuotaAndForDeniedKey(@TempDir Path dir) throws Exception {
    Path secret = Files.writeString(dir.resolve("secret"), "the secret of the team");
    Path access = Files.writeString(dir.resolve("access.toml"), """
        [users.team]
        secret_file = "secret"
        prefixes = ["team/"]

        [quotas."team/"]
        holds = 1
        """);
    try (Server shared = new Server("MAX_HOLD=1h", "ACCESS_FILE=" + access);
        TicketingClient team = TicketingClient.builder(shared.address).secretFile(secret).build()) {
      team.acquire("team/another", ZERO, LONG);
      assertThrows(BusyException.class, () -> team.tryHold("team/k", FORBIDDEN));
      assertThrows(DeniedException.class, () -> team.tryHold("k", FORBIDDEN));
    }
  }

  @Test
  void failsIfInterrupted() throws Exception {
    other.acquire("k", ZERO, LONG);
    var waiting = new Task<>(() -> client.tryHold("k", LONG, FORBIDDEN));
    awaitWaiters(1);
    waiting.thread.interrupt();
    assertInstanceOf(InterruptedException.class, waiting.failure());
  }

  @Test
  void failsInsideHoldOfTheSameKey() throws Exception {
    try (Ticket outer = client.hold("k", LONG)) {
      assertSays("already holds", assertThrows(NotExecutedException.class, () -> client.tryHold("k", FORBIDDEN)));
    }
  }

  @Test
  void failsIfTheWorkFailsAndDoesNotKeepTheKey() throws Exception {
    other.acquire("second", ZERO, LONG);
    Work<RuntimeException> timesOut = ticket -> client.hold("second", DEFAULTS.waitUpTo(ZERO), FORBIDDEN);
    assertThrows(WaitTimeoutException.class, () -> client.tryHold("k", KEEP, timesOut));
    assertThrows(IOException.class, () -> client.tryHold("k", KEEP, ticket -> {
      throw new IOException("the disk is full");
    }));
    assertEquals(0, holders());
  }

  @Test
  void failsIfInterruptedWorkReturnsAndDoesNotKeepTheKeys() {
    Work<RuntimeException> stopsEarly = ticket -> Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> client.tryHold(List.of("a", "k"), KEEP, stopsEarly));
    assertFalse(Thread.interrupted(), "the interrupt is still set");
    assertEquals(0, holders());
  }

  @Test
  void refusesWaitThatIsNotBelowTheKeepTime() throws Exception {
    Options tooLong = KEEP.waitUpTo(ofHours(1));
    for (Options options : List.of(tooLong, tooLong.shared(), KEEP.longWait(ofHours(2)))) {
      var refusal = assertThrows(IllegalArgumentException.class, () -> client.tryHold("k", options, NOTHING));
      assertSays("keep time", refusal);
    }
    assertTrue(client.tryHold("shorter", KEEP.waitUpTo(ofHours(1).minusMillis(1)), NOTHING));
    assertTrue(client.tryHold("rate", DEFAULTS.limit(1).keep(ofHours(1)).waitUpTo(ofHours(1)).name("n"), NOTHING));
  }

  @Test
  void tryLockWithKeepFailsBehindDisconnectedHolder() throws Exception {
    other.acquire("k", ZERO, LONG);
    FencedLock job = client.getLock("k", KEEP.limit(1));
    assertFalse(job.tryLock());

    other.close();
    assertSays("has disconnected", assertThrows(WaitTimeoutException.class, () -> job.tryLock(1, SECONDS)));
    assertSays("has disconnected", assertThrows(WaitTimeoutException.class, job::tryLock));
    assertFalse(client.getLock("k").tryLock());
  }

  @Test
  void failsIfTheLockIsLost() {
    var failure = assertThrows(ReleaseException.class, () -> client.tryHold("k", SHORT, ticket -> {
      other.release("k", ticket.token());
      Server.until(() -> !ticket.isHeld());
    }));
    assertInstanceOf(NotHeldException.class, failure.getCause());
  }

  @Test
  void reportsTheLossOfWorkWithKeepThatIsAlsoInterrupted() {
    assertThrows(ReleaseException.class, () -> client.tryHold("k", SHORT.keep(ofHours(1)), ticket -> {
      other.release("k", ticket.token());
      Server.until(() -> !ticket.isHeld());
      Thread.currentThread().interrupt();
    }));
    Thread.interrupted(); // for the next test
  }

  @Test
  void failsIfTheReleaseFails() {
    assertThrows(ReleaseException.class, () -> client.tryHold("k", LONG, ticket -> other.release("k", ticket.token())));
  }

  @Test
  void reportsMistakesWhileTheKeyIsHeld() throws Exception {
    other.acquire("k", ZERO, LONG);
    assertSays("work", assertThrows(NullPointerException.class, () -> client.tryHold("k", null)));
    assertThrows(IllegalArgumentException.class, () -> client.tryHold(List.of("a", "k"), DEFAULTS.limit(2), FORBIDDEN));
    Options beyondMaxHold = DEFAULTS.keep(ofHours(2));
    assertSays("MAX_HOLD", assertThrows(NotExecutedException.class, () -> client.tryHold("k", beyondMaxHold, NOTHING)));
  }
}

package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;
import static example.ticketing.Clock.SECOND;
import static java.nio.file.StandardOpenOption.CREATE;
import static java.nio.file.StandardOpenOption.WRITE;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** A worker interrupts a running step after up to 3 s at a handover and before MAX_HOLD, or else at once (§12). */
class HandoverTest extends Rig {
  /** A second worker takes the second of these keys. */
  private static final List<String> KEYS = List.of("a", "k");
  private static final long GRACE = 3 * SECOND;

  /** What interrupts a step at once. The leases let the client notice a loss well within the grace. */
  enum End {
    STOP(250), CLOSE(250), CLIENT_CLOSE(250), FREED_KEY(5), EXPIRY(2);

    final int leaseSeconds;

    End(int leaseSeconds) {
      this.leaseSeconds = leaseSeconds;
    }
  }

  /** The first step of the key k, which runs until it is interrupted or may return. Other steps return at once. */
  private static final class LongStep implements Work<IOException> {
    final CompletableFuture<Ticket> ticket = new CompletableFuture<>();
    /** Whether the step had been interrupted when onLost ran. */
    final CompletableFuture<Boolean> toldByInterrupt = new CompletableFuture<>();
    final CompletableFuture<Long> interruptedAt = new CompletableFuture<>();
    final Event mayReturn = new Event();
    volatile Work<IOException> lastAction = _ -> { };
    private volatile Thread thread;

    @Override
    public void run(Ticket given) throws IOException, InterruptedException {
      if (!given.key().equals("k") || ticket.isDone()) {
        return;
      }
      thread = Thread.currentThread();
      ticket.complete(given);
      while (!thread.isInterrupted() && !mayReturn.isSet()) {
        LockSupport.parkNanos(10 * MILLISECOND); // unlike a sleep, it leaves the interrupt set
      }
      if (thread.isInterrupted()) {
        interruptedAt.complete(Clock.now());
      }
      lastAction.run(given);
    }

    Options options(int leaseSeconds) {
      return Options.defaults().lease(ofSeconds(leaseSeconds)).onLost(() -> {
        if (ticket.isDone() && !ticket.join().isHeld()) {
          toldByInterrupt.complete(thread.isInterrupted());
        }
      });
    }
  }

  private final LongStep step = new LongStep();

  @Test
  void aStepThatFinishesAtAHandoverKeepsItsChannelOpen(@TempDir Path dir) throws Exception {
    try (FileChannel index = FileChannel.open(dir.resolve("index"), CREATE, WRITE)) {
      step.lastAction = _ -> index.write(ByteBuffer.allocate(1));
      client.spread(KEYS, step.options(250), step);
      Spread second = beginHandover();
      assertFalse(step.ticket.join().isHeld(), "the ticket is held");
      assertTrue(client.inspect("k").own(), "the key was released before its step has returned");
      step.mayReturn.set();
      Server.until(() -> second.leading().contains("k"));
      assertEquals(1, index.size());
      assertFalse(step.interruptedAt.isDone(), "the step was interrupted");
    }
  }

  @Test
  void aHandoverInterruptsAStepThatOutlastsTheGrace() {
    client.spread(KEYS, step.options(250), step);
    Ticket ticket = step.ticket.join();
    Spread second = other.spread(KEYS, _ -> { });
    long heldAt = Clock.now();
    for (long now = heldAt; ticket.isHeld(); now = Clock.now()) {
      heldAt = now;
      LockSupport.parkNanos(10 * MILLISECOND);
    }
    long grace = step.interruptedAt.join() - heldAt;
    assertTrue(grace >= GRACE, "the interrupt has come after " + grace + " ns, want 3 s");
    assertTrue(grace < 4 * GRACE, "the interrupt has come after " + grace + " ns, want about 3 s");
    Server.until(() -> second.leading().contains("k"));
  }

  @ParameterizedTest
  @EnumSource
  void anyOtherEndInterruptsAtOnce(End end) {
    Spread worker = client.spread(List.of("k"), step.options(end.leaseSeconds), step);
    cause(end, worker);
    assertTrue(step.toldByInterrupt.join(), "onLost has run before the interrupt");
  }

  @ParameterizedTest
  @EnumSource
  void anyOtherEndCutsTheGraceOfAHandoverShort(End end) {
    Spread worker = client.spread(KEYS, step.options(end.leaseSeconds), step);
    beginHandover();
    long knownAt = cause(end, worker);
    long delay = step.interruptedAt.join() - knownAt;
    assertTrue(delay < GRACE / 3, "the interrupt has come " + delay + " ns after the end, want it at once");
  }

  /** The notice is 2 s: a tenth of MAX_HOLD. */
  @Test
  void beforeMaxHoldOnlyAWorkersStepGetsAThirdOfTheNotice() {
    LongStep plain = new LongStep();
    try (Server brief = new Server("MAX_HOLD=20s"); Server another = new Server("MAX_HOLD=20s")) {
      brief.client().spread(List.of("k"), step.options(9), step);
      another.client().candidate("k", plain.options(9), plain);
      assertTrue(plain.toldByInterrupt.join(), "a plain candidate's onLost has run before the interrupt");
      long interruptedAt = step.interruptedAt.join();
      long left = step.ticket.join().lease.expires() - interruptedAt;
      assertTrue(left <= 4 * SECOND / 3, "the interrupt has left " + left + " ns, want two thirds of the notice");
      assertTrue(left > 0, "the interrupt has come " + -left + " ns after the expiry, want it before");
      assertSlackLeaves(4 * SECOND / 3, step.ticket.join().lease);
    }
  }

  /** The notice is 3 s, so the grace would last until 2 s are left. */
  @ParameterizedTest
  @EnumSource(names = {"STOP", "CLOSE"})
  void aStopOrACloseCutsTheGraceBeforeMaxHoldShort(End end) {
    try (Server brief = new Server("MAX_HOLD=30s")) {
      Spread worker = brief.client().spread(List.of("k"), step.options(15), step);
      assertFalse(step.toldByInterrupt.join(), "the interrupt has come before onLost");
      cause(end, worker);
      long left = step.ticket.join().lease.expires() - step.interruptedAt.join();
      assertTrue(left > 2 * SECOND, "the interrupt has left " + left + " ns, want more than two thirds of the notice");
    }
  }

  @Test
  void withoutANoticeTheGraceLeavesTheUsualMargins() {
    client.spread(List.of("k"), step.options(250), step);
    assertSlackLeaves(503 * MILLISECOND, step.ticket.join().lease); // 3 ms are the extra margin for one key
  }

  /** Checks how long before the expiry the slack ends. A stall only widens the range that passes. */
  private static void assertSlackLeaves(long want, Lease lease) {
    long leftBefore = Math.max(0, lease.expires() - Clock.now());
    long slack = lease.slack();
    long leftAfter = Math.max(0, lease.expires() - Clock.now());
    long least = leftAfter - slack;
    long most = leftBefore - slack;
    assertTrue(least <= want && want <= most, "the slack leaves " + least + " to " + most + " ns, want " + want);
  }

  /** Starts a second worker, and returns it once the step was told to give up its key. */
  private Spread beginHandover() {
    step.ticket.join();
    Spread second = other.spread(KEYS, _ -> { });
    assertFalse(step.toldByInterrupt.join(), "the interrupt has come before onLost");
    return second;
  }

  /** Ends the running step's term, and returns the time at which the client has learnt that. */
  private long cause(End end, Spread worker) {
    Ticket ticket = step.ticket.join();
    long causedAt = Clock.now();
    switch (end) {
      case STOP -> worker.stop();
      case CLOSE -> worker.close();
      case CLIENT_CLOSE -> client.close();
      case FREED_KEY -> other.release("k", ticket.token());
      default -> server.kill(); // so that the lease expires
    }
    if (end == End.FREED_KEY || end == End.EXPIRY) {
      Server.until(ticket::isLost);
      return Clock.now();
    }
    return causedAt;
  }
}

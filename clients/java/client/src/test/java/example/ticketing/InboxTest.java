package example.ticketing;

import static example.ticketing.Clock.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A lone caller reads its own replies, and leaves nothing unread when it stops. */
class InboxTest extends Rig {
  private final Engine engine = new Engine(new Settings(List.of(server.address), Secrets.of(null), null, null));

  @AfterEach
  void closeEngine() {
    engine.close();
  }

  @Test
  void lostConnectionIsNoticedAfterTheCallerHasLeft() {
    becomeReader();
    server.kill();
    Server.until(() -> engine.get(engine::session) == null);
  }

  @Test
  void lateGrantReachesACallerThatHasStoppedReading() throws Exception {
    Ticket holder = other.hold("k", LONG);
    var waiter = new Task<>(this::holdAsReader);
    awaitWaiters(1);
    Server.until(() -> waiter.thread.getState() == Thread.State.WAITING);
    holder.release();
    assertTrue(waiter.get().isHeld());
  }

  @Test
  void interruptEndsTheWaitOfAReader() throws Exception {
    other.hold("k", LONG);
    var waiter = new Task<>(this::holdAsReader);
    awaitWaiters(1);
    waiter.thread.interrupt();
    assertInstanceOf(InterruptedException.class, waiter.failure());
    awaitWaiters(0);
  }

  /** A read ignores interrupts. Nothing arrives that would end it before the first probe, after 3 s. */
  @Test
  void callerStopsReadingLongBeforeAnythingArrives() throws Exception {
    other.hold("k", LONG);
    for (int round = 0; round < 30; round++) { // a caller that is too slow does not become the reader
      Attempt attempt = new Attempt(Wait.toHold(engine, "k", LONG), engine.nextOwner());
      becomeReader();
      long begun = Clock.now();
      engine.submitAndRead(attempt);
      assertTrue(Clock.now() - begun < 2 * SECOND, "the caller has read for seconds");
      engine.run(() -> engine.abandon(attempt));
    }
  }

  @Test
  void interruptedThreadReadsWithoutClosingTheConnection() {
    Thread.currentThread().interrupt();
    becomeReader();
    assertTrue(Thread.interrupted());
  }

  @Test
  void everyCallIsAnsweredWhileCallersComeAndGo() throws Exception {
    for (int threads : List.of(2, 32, 3, 8)) {
      becomeReader();
      var tasks = IntStream.range(0, threads).mapToObj(i -> new Task<>(() -> {
        Ticket ticket = null;
        for (int pair = 0; pair < 2 * i + 1; pair++) {
          ticket = Wait.toHold(engine, "k" + i % 16, LONG).run();
          ticket.release();
        }
        return ticket;
      })).toList();
      for (Task<Ticket> task : tasks) {
        assertFalse(task.get().isHeld());
      }
    }
  }

  private Ticket holdAsReader() throws InterruptedException {
    becomeReader();
    return Wait.toHold(engine, "k", LONG).run();
  }

  /** Calls until this thread has handled its own reply. That takes one quick reply, however slow the others are. */
  private void becomeReader() {
    boolean read = false;
    while (!read) {
      read = readsOwnReply(engine);
    }
  }

  static void assertNeverReads(Settings settings) {
    Engine engine = new Engine(settings);
    try {
      assertFalse(IntStream.range(0, 200).anyMatch(i -> readsOwnReply(engine)), "a caller has read its own reply");
    } finally {
      engine.close();
    }
  }

  private static boolean readsOwnReply(Engine engine) {
    var handler = new AtomicReference<Thread>();
    Call call = new Call('I', engine.nextOwner(), "k", Clock.now() + 60 * SECOND);
    call.done.onSet(() -> handler.set(Thread.currentThread()));
    engine.submitAndRead(call);
    assertEquals('I', call.await().op());
    return handler.get() == Thread.currentThread();
  }
}

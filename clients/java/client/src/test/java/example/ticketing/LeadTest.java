package example.ticketing;

import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.SocketException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class LeadTest extends Rig {
  private final BlockingQueue<Ticket> terms = new LinkedBlockingQueue<>();

  private Task<Void> candidate(Work<Exception> work) {
    return new Task<>(() -> {
      client.lead("k", SHORT, ticket -> {
        terms.add(ticket);
        work.run(ticket);
      });
      return null;
    });
  }

  @Test
  void lostLeaderIsInterruptedAndStandsAgain() throws Exception {
    var task = candidate(ticket -> new CountDownLatch(1).await());
    Ticket first = terms.take();
    other.release("k", first.token());
    assertTrue(terms.take().token() > first.token());
    client.close();
    assertSays("closed", task.failure());
  }

  @Test
  void cancelledLeaderLeadsUntilItsWorkReturns() throws Exception {
    var finish = new Semaphore(0);
    var task = candidate(ticket -> finish.acquireUninterruptibly());
    Ticket ticket = terms.take();
    task.thread.interrupt();
    awaitRenewal(ticket);
    assertFalse(task.isDone());
    finish.release();
    assertInstanceOf(InterruptedException.class, task.failure());
    assertEquals(0, holders());
  }

  @Test
  void failedReleaseDoesNotFailFinishedWork() throws Exception {
    client.lead("k", LONG, ticket -> other.release("k", ticket.token()));
  }

  @Test
  void leaderThatKeepsItsKeyIsDoneAndTheKeyStaysLocked() throws Exception {
    client.lead("k", LONG, ticket -> {
      terms.add(ticket);
      assertEquals(1, terms.size());
      ticket.keepFor(ofMinutes(10));
    });
    assertTrue(other.inspect("k").kept());
  }

  @Test
  void workThatSeesTheLossFirstAndThrowsStandsAgain() throws Exception {
    try (Server strict = new Server("MAX_HOLD=2s")) {
      strict.client().lead("k", LONG.lease(ofSeconds(2)), ticket -> {
        terms.add(ticket);
        if (terms.size() == 1) {
          while (ticket.isHeld()) { // sooner than the client's next tick
            LockSupport.parkNanos(Clock.MILLISECOND);
          }
          throw new IllegalStateException("no longer leader");
        }
      });
    }
    assertTrue(terms.size() > 1);
  }

  @Test
  void workThatIgnoresItsInterruptIsLogged() throws Exception {
    try (Log log = new Log(); var listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      var task = new Task<>(() -> {
        client.lead("deaf", SHORT, ticket -> {
          terms.add(ticket);
          listener.accept();
        });
        return null;
      });
      other.release("deaf", terms.take().token());
      log.await("lost the lock on \"deaf\"");
      log.await("\"deaf\" still runs");
      listener.close();
      assertInstanceOf(SocketException.class, task.failure()); // in its second term
    }
  }

  @Test
  void outcomeOfTheWorkEndsTheCandidacy() throws Exception {
    candidate(ticket -> { }).get();
    assertSays("already holds", candidate(ticket -> client.hold("k")).failure());
    assertEquals(0, holders());
  }
}

package example.ticketing;

import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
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
  void outcomeOfTheWorkEndsTheCandidacy() throws Exception {
    candidate(ticket -> { }).get();
    assertSays("already holds", candidate(ticket -> client.hold("k")).failure());
    assertEquals(0, holders());
  }
}

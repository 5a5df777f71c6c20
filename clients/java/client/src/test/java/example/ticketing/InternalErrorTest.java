package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.channels.spi.AbstractInterruptibleChannel;
import java.time.Duration;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** An error in the thread that watches a leader's work releases no key while that work runs. */
class InternalErrorTest extends Rig {
  private final Event working = new Event();
  private final Event mayReturn = new Event();

  @Test
  void aCandidateCannotInterruptItsWork() throws Exception {
    Candidate candidate = client.candidate("k", new BrokenChannel()::read);
    working.await();
    candidate.stop();
    assertKeyIsHeldUntilTheWorkReturns(new Task<>(() -> {
      candidate.await();
      return null;
    }));
  }

  @Test
  void leadCannotInterruptItsWork() throws Exception {
    Task<Void> caller = new Task<>(this::leadInsideAHold);
    working.await();
    caller.thread.interrupt();
    assertKeyIsHeldUntilTheWorkReturns(caller);
  }

  @Test
  void leadsPoolCannotStartASpareThread() throws Exception {
    AtomicBoolean hasThread = new AtomicBoolean();
    ForkJoinPool pool = new ForkJoinPool(1, owner -> {
      if (hasThread.getAndSet(true)) {
        throw new OutOfMemoryError("unable to create native thread");
      }
      return ForkJoinPool.defaultForkJoinWorkerThreadFactory.newThread(owner);
    }, null, false);
    Future<Void> caller = pool.submit(this::leadInsideAHold);
    Server.until(() -> working.isSet() || caller.isDone());
    assertKeyIsHeldUntilTheWorkReturns(caller);
    pool.shutdown();
  }

  private Void leadInsideAHold() throws InterruptedException {
    client.hold("k", LONG, outer -> client.lead("inner", new BrokenChannel()::read));
    return null;
  }

  private void assertKeyIsHeldUntilTheWorkReturns(Future<?> caller) {
    assertThrows(WaitTimeoutException.class, () -> other.hold("k", LONG.waitUpTo(Duration.ofSeconds(2))));
    assertFalse(caller.isDone());
    mayReturn.set();
    Server.until(caller::isDone);
    assertEquals(0, holders());
  }

  /** An interrupt of its reader closes it, on the interrupting thread. That fails. */
  private final class BrokenChannel extends AbstractInterruptibleChannel {
    void read(Ticket ticket) {
      begin();
      working.set();
      mayReturn.awaitUninterruptibly();
    }

    @Override
    protected void implCloseChannel() {
      throw new NoClassDefFoundError("planted by InternalErrorTest");
    }
  }
}

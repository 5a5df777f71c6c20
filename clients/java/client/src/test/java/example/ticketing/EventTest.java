package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.Callable;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

/** The waits that a client's calls seldom reach: that of a second waiter, and that in a pool that is stopping. */
class EventTest {
  private final Event event = new Event();

  @Test
  void anInterruptOfASecondWaiterIsThrown() throws Exception {
    Task<Void> first = startWaiter(this::await);
    Task<Void> second = startWaiter(this::await);
    second.thread.interrupt();
    assertInstanceOf(InterruptedException.class, second.failure());
    event.set();
    first.get();
  }

  /** Only the first waiter needs no memory. */
  @Test
  void anInterruptedWaiterLeavesItsPlaceToTheNext() throws Exception {
    Task<Void> first = startWaiter(this::await);
    first.thread.interrupt();
    assertInstanceOf(InterruptedException.class, first.failure());
    Task<Void> next = startWaiter(this::await);
    assertEquals(event, LockSupport.getBlocker(next.thread));
    event.set();
    next.get();
  }

  @Test
  void aPoolThatIsStoppingInterruptsAWait() throws Exception {
    try (var pool = new ForkJoinPool(1)) {
      var wait = new FutureTask<>(() -> {
        pool.shutdownNow();
        Thread.interrupted(); // so only the pool's state can end the wait
        return assertThrows(InterruptedException.class, event::await);
      });
      pool.execute(wait);
      wait.get();
    }
  }

  @Test
  void anUninterruptibleWaitSleepsAgainAndKeepsTheInterrupt() throws Exception {
    Task<Boolean> waiter = startWaiter(() -> {
      event.awaitUninterruptibly();
      assertTrue(event.isSet(), "the wait has ended before the event");
      return Thread.interrupted();
    });
    waiter.thread.interrupt();
    while (waiter.thread.isInterrupted()) { // a wait that left the flag set would spin
      Thread.sleep(1);
    }
    while (waiter.thread.isAlive() && waiter.thread.getState() != Thread.State.WAITING) {
      Thread.sleep(1);
    }
    event.set();
    assertTrue(waiter.get(), "the interrupt is lost");
  }

  private Void await() throws InterruptedException {
    event.await();
    return null;
  }

  private static <T> Task<T> startWaiter(Callable<T> wait) throws InterruptedException {
    Task<T> waiter = new Task<>(wait);
    while (waiter.thread.getState() != Thread.State.WAITING) {
      Thread.sleep(1);
    }
    return waiter;
  }
}

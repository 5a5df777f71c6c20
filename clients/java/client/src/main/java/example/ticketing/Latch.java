package example.ticketing;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.locks.LockSupport;

/**
 * The part of an {@link Event} that puts threads to sleep and wakes them.
 *
 * <p>A CountDownLatch allocates a node for each waiter, but a caller must be able to wait while the heap is full. So
 * the first waiter only parks, which needs no memory. Most events have no other waiter; any others use the queue.
 */
abstract class Latch implements ForkJoinPool.ManagedBlocker {
  private final CountDownLatch queue = new CountDownLatch(1); // its count is 0 once the latch is set
  private volatile Thread firstWaiter; // null while there is none

  final boolean isSet() {
    return queue.getCount() == 0;
  }

  /** Sets the latch for good, and wakes all waiters. */
  final void wake() {
    queue.countDown();
    LockSupport.unpark(firstWaiter);
  }

  /** Returns when the latch is set or the thread is interrupted, and leaves the interrupt flag set. */
  final void sleepUntilSetOrInterrupted() {
    if (tryBecomeFirstWaiter()) {
      parkAsFirstWaiter();
    } else {
      sleepInQueue();
    }
  }

  private synchronized boolean tryBecomeFirstWaiter() {
    if (firstWaiter != null) {
      return false;
    }
    firstWaiter = Thread.currentThread();
    return true;
  }

  private void parkAsFirstWaiter() {
    try {
      while (!Thread.currentThread().isInterrupted() && !isSet()) {
        LockSupport.park(this);
      }
    } finally {
      firstWaiter = null;
    }
  }

  private void sleepInQueue() {
    try {
      queue.await();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  @Override
  public final boolean block() {
    sleepUntilSetOrInterrupted();
    return true; // the pool must not call again
  }

  @Override
  public final boolean isReleasable() {
    return queue.getCount() == 0; // isSet would take one more frame, and the stack may be nearly full
  }
}

package example.ticketing;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.locks.LockSupport;

/**
 * The part of an {@link Event} that puts threads to sleep and wakes them.
 *
 * <p>A CountDownLatch allocates a node for each waiter, but a caller must be able to wait while the heap is full. So
 * one waiter parks in a field, which needs no memory. Most events have no other waiter; any others use the queue.
 */
abstract class Latch implements ForkJoinPool.ManagedBlocker {
  private final CountDownLatch queue = new CountDownLatch(1); // its count is 0 once the latch is set
  private volatile Thread parked; // null while the field is free

  final boolean isSet() {
    return queue.getCount() == 0;
  }

  /** Sets the latch for good, and wakes all waiters. */
  final void wake() {
    queue.countDown();
    LockSupport.unpark(parked);
  }

  /** Returns when the latch is set or the thread is interrupted, and leaves the interrupt flag set. */
  final void sleepUntilSetOrInterrupted() {
    if (tryClaimField()) {
      sleepInField();
    } else {
      sleepInQueue();
    }
  }

  private synchronized boolean tryClaimField() {
    if (parked != null) {
      return false;
    }
    parked = Thread.currentThread();
    return true;
  }

  private void sleepInField() {
    try {
      while (!Thread.currentThread().isInterrupted() && !isSet()) {
        LockSupport.park(this);
      }
    } finally {
      parked = null;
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
    return queue.getCount() == 0; // isSet would take one more frame, and the stack may be short
  }
}

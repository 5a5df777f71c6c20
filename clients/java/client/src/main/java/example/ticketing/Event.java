package example.ticketing;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;

/**
 * Something that happens once. A thread that waits for it runs nothing else. In a ForkJoinPool, a wait for a
 * CompletableFuture would run other tasks, and they would reenter the thread's locks.
 */
final class Event implements ForkJoinPool.ManagedBlocker {
  private final CountDownLatch latch = new CountDownLatch(1);
  private Runnable listener = () -> { };

  /** Runs the action on the thread that sets the event, before waiters wake. Both need the engine's lock. */
  void onSet(Runnable action) {
    listener = action;
  }

  void set() {
    try {
      runListener();
    } finally {
      wake();
    }
  }

  /** The first half of set, for a thread that wakes the waiters only when it has left the engine's lock. */
  void runListener() {
    listener.run();
  }

  void wake() {
    latch.countDown();
  }

  /** Ignores an interrupt if the event is set. A pool gets a spare thread meanwhile, so that the holder can go on. */
  void await() throws InterruptedException {
    try {
      ForkJoinPool.managedBlock(this);
    } catch (RejectedExecutionException noSpareThread) {
      block();
    }
  }

  void awaitUninterruptibly() {
    boolean interrupted = false;
    while (!isReleasable()) {
      try {
        if (interrupted) {
          block(); // a pool that is stopping would interrupt every further wait
        } else {
          await();
        }
      } catch (InterruptedException e) {
        interrupted = true;
      }
    }
    if (interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  @Override
  public boolean block() throws InterruptedException {
    latch.await();
    return true;
  }

  @Override
  public boolean isReleasable() {
    return latch.getCount() == 0;
  }
}

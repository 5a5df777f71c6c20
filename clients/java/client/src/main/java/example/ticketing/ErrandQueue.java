package example.ticketing;

import example.ticketing.Courier.Errand;
import java.util.LinkedList;
import java.util.Queue;

/**
 * The {@link Courier}'s errands that have no thread yet, callbacks first. The timer tries to start them in rounds. No
 * other lock is taken under this one.
 */
final class ErrandQueue {
  /** Longer than a tick, because the JVM prints a warning for each thread that it cannot start. */
  private static final long ROUND_INTERVAL = 200 * Clock.MILLISECOND;

  // An ArrayDeque would lose its elements if it failed to grow.
  private final Queue<Errand> callbacks = new LinkedList<>();
  private final Queue<Errand> others = new LinkedList<>();
  private boolean offeredToSpare; // the spare thread may take callbacks
  private boolean closed; // the timer takes no more errands
  private long nextRoundAt; // 0 means at once

  synchronized void add(Errand errand) {
    queueOf(errand).add(errand);
    nextRoundAt = 0;
  }

  synchronized boolean addUnlessClosed(Errand errand) {
    if (closed) {
      return false;
    }
    add(errand);
    return true;
  }

  /** Returns the next errand, or null. */
  synchronized Errand peek() {
    return callbacks.isEmpty() ? others.peek() : callbacks.peek();
  }

  /** Removes an errand, unless the spare thread has taken it. */
  synchronized void remove(Errand errand) {
    queueOf(errand).remove(errand);
  }

  synchronized int size() {
    return callbacks.size() + others.size();
  }

  /** When the next round is due. */
  synchronized long dueAt() {
    return peek() == null ? Timer.NEVER : nextRoundAt;
  }

  synchronized boolean tryBeginRound(long now) {
    if (now < dueAt()) {
      return false;
    }
    nextRoundAt = now + ROUND_INTERVAL;
    return true;
  }

  /** Returns whether the queue is closed now. */
  synchronized boolean closeIfEmpty() {
    if (peek() == null) {
      closed = true;
      notifyAll();
    }
    return closed;
  }

  synchronized void offerToSpare() {
    offeredToSpare = true;
    notifyAll();
  }

  synchronized void withholdFromSpare() {
    offeredToSpare = false;
  }

  /** Waits for a callback that is offered to the spare thread. Returns null if the queue is closed instead. */
  synchronized Errand takeForSpare() throws InterruptedException {
    while (!offeredToSpare || callbacks.isEmpty()) {
      if (closed) {
        return null;
      }
      wait();
    }
    return callbacks.remove();
  }

  private Queue<Errand> queueOf(Errand errand) {
    return errand.kind == Courier.Kind.CALLBACK ? callbacks : others;
  }
}

package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

class FencedLockTest extends Rig {
  private final FencedLock lock = client.getLock("k", LONG);

  @Test
  void isReentrantPerThread() throws Exception {
    lock.lock();
    long token = lock.token();
    assertTrue(client.getLock("k").tryLock());
    assertEquals(token, lock.token());
    assertFalse(new Task<>(lock::tryLock).get());
    assertInstanceOf(IllegalMonitorStateException.class, new Task<>(Executors.callable(lock::unlock)).failure());
    lock.unlock();
    assertEquals(1, holders());
    lock.unlock();
    assertEquals(0, holders());
    assertThrows(IllegalMonitorStateException.class, lock::token);
  }

  @Test
  void unlockByAnotherThreadIsLogged() throws Exception {
    FencedLock permits = client.getLock("permits", LONG.limit(2));
    permits.lock();
    try (Log log = new Log()) {
      assertInstanceOf(IllegalMonitorStateException.class, new Task<>(Executors.callable(permits::unlock)).failure());
      log.await("has not locked \"permits\".*use acquire");
    }
    permits.unlock();
  }

  @Test
  void threadsExcludeEachOtherInTokenOrder() throws Exception {
    AtomicLong last = new AtomicLong();
    List<Task<Void>> tasks = new ArrayList<>();
    for (int i = 0; i < 8; i++) {
      FencedLock own = (i % 2 == 0 ? client : other).getLock("k");
      tasks.add(new Task<>(() -> {
        for (int turn = 0; turn < 25; turn++) {
          own.lock();
          assertTrue(last.getAndSet(own.token()) < own.token());
          Thread.yield();
          assertEquals(own.token(), last.get());
          own.unlock();
        }
        return null;
      }));
    }
    for (Task<Void> task : tasks) {
      task.get();
    }
  }

  @Test
  void shortWaitIsNotRoundedToSeconds() throws Exception {
    try (Ticket held = other.hold("k", LONG)) {
      long took;
      do { // a loaded machine may delay any single try
        long begun = System.nanoTime();
        try {
          assertFalse(lock.tryLock(100, TimeUnit.MILLISECONDS));
        } catch (UnavailableException | IndeterminateException stalled) {
          assertTrue(System.nanoTime() - begun >= Clock.SECOND, stalled.toString());
        }
        took = System.nanoTime() - begun;
        assertTrue(took >= 100 * MILLISECOND);
      } while (took >= 900 * MILLISECOND);
    }
  }

  @Test
  void onlyLockInterruptiblyLeavesTheQueue() throws Exception {
    lock.lock();
    var stays = new Task<>(() -> {
      lock.lock();
      lock.unlock();
      return Thread.interrupted();
    });
    var leaves = new Task<>(() -> {
      lock.lockInterruptibly();
      return null;
    });
    awaitWaiters(2);
    stays.thread.interrupt();
    leaves.thread.interrupt();
    assertInstanceOf(InterruptedException.class, leaves.failure());
    awaitWaiters(1);
    lock.unlock();
    assertTrue(stays.get());
  }

  @Test
  void lostLockCannotBeReentered() {
    client.getLock("k", SHORT.onLost(() -> { })).lock();
    other.release("k", lock.token());
    Server.until(() -> !lock.isHeldByCurrentThread());
    assertThrows(NotHeldException.class, lock::lock);
    assertThrows(NotHeldException.class, lock::unlock);
    assertTrue(lock.tryLock());
    lock.unlock();
  }

  @Test
  void lossIsReportedOnceToAThreadThatNeverUnlocksIt() {
    for (int losses = 0; losses < 2; losses++) {
      assertTrue(client.getLock("k", SHORT.onLost(() -> { })).tryLock());
      other.release("k", lock.token());
      Server.until(() -> !lock.isHeldByCurrentThread());
      assertThrows(NotHeldException.class, lock::tryLock);
    }
    assertTrue(lock.tryLock());
    assertTrue(lock.isHeldByCurrentThread());
    lock.unlock();
    assertEquals(0, holders());
    assertThrows(NotHeldException.class, lock::unlock); // an enclosing block was not protected
    assertThrows(IllegalMonitorStateException.class, lock::unlock);
  }

  @Test
  void semaphoreIsReenteredWithoutAFurtherPermit() {
    FencedLock permit = client.getLock("k", LONG.limit(2));
    permit.lock();
    permit.lock();
    assertEquals(1, holders());
    assertThrows(NotExecutedException.class, lock::lock);
    assertThrows(IllegalMonitorStateException.class, lock::token);
    permit.unlock();
    permit.unlock();
    assertEquals(0, holders());
  }

  @Test
  void lockOfDeadThreadExpiresAndIsForgotten() throws Exception {
    var task = new Task<>(Executors.callable(client.getLock("k", LONG.lease(ofSeconds(2)).onLost(() -> { }))::lock));
    task.get();
    var thread = new WeakReference<>(task.thread);
    task = null;
    Server.until(() -> holders() == 0);
    Server.until(() -> {
      System.gc();
      return thread.get() == null;
    });
  }

  /** The thread that stays inside the map stands for a virtual thread without a carrier. */
  @Test
  void anExitedThreadIsForgottenWithoutDelayingRenewals() throws Exception {
    var entries = engineOf(client).fencedLocks.entries;
    Ticket ticket = client.hold("renewed", SHORT);
    Event mayExit = new Event();
    Thread holder = new Task<>(() -> {
      client.getLock("left").lock();
      mayExit.await();
      return null;
    }).thread;
    Server.until(() -> entries.containsKey(holder));
    entries.compute(holder, (thread, own) -> {
      mayExit.set();
      Server.until(() -> !holder.isAlive());
      awaitRenewal(ticket);
      return own;
    });
    Server.until(entries::isEmpty);
    ticket.close();
  }
}

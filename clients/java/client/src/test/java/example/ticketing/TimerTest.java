package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.management.ManagementFactory;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** The timer rests when it can, and its retries repeat no report. */
class TimerTest extends Rig {
  @Test
  void anIdleClientDoesNotTick() throws Exception {
    Set<Thread> earlier = Thread.getAllStackTraces().keySet();
    client.hold("k").close();
    long timer = Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> thread.getName().equals("ticketing-timer") && !earlier.contains(thread))
        .findAny().orElseThrow().threadId();
    Server.until(() -> {
      long before = countWaits(timer);
      Threads.backOff(20 * Engine.TICK);
      return countWaits(timer) == before;
    });
  }

  @Test
  void anErrandWakesAnIdleTimer() throws Exception {
    Engine engine = engineOf(client);
    engine.timer.maybeStart();
    Semaphore runs = new Semaphore(0);
    for (int i = 0; i < 3; i++) {
      Threads.backOff(4 * Engine.TICK); // lets the timer park
      engine.run(() -> engine.courier.send(new Courier.Errand(Courier.Kind.CALLBACK, runs::release)));
      assertTrue(runs.tryAcquire(60, TimeUnit.SECONDS));
    }
  }

  @Test
  void anErrandRunsOnce() {
    AtomicInteger runs = new AtomicInteger();
    Runnable errand = new Courier.Errand(Courier.Kind.CALLBACK, runs::incrementAndGet);
    errand.run();
    errand.run();
    assertEquals(1, runs.get());
  }

  private static long countWaits(long threadId) {
    return ManagementFactory.getThreadMXBean().getThreadInfo(threadId).getWaitedCount();
  }
}

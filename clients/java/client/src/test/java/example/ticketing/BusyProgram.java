package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.FilterOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.lang.reflect.Field;
import java.net.Socket;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** The child process of VirtualThreadsTest. It runs one scenario, and exits with 0 if the client has behaved. */
final class BusyProgram {
  private final TicketingClient client;
  private final Engine engine;
  private final CountDownLatch told = new CountDownLatch(1);
  private final Ticket outer;

  enum Scenario {
    MANY_TASKS, QUEUED_TO_SEND, QUEUED_TO_RUN, QUEUED_TO_GET, LONE_CALLER, BUSY_CLEANER, JUMP_UNDER_LOCK,
    JUMP_BEFORE_LOCK
  }

  private BusyProgram(String address) throws Exception {
    client = TicketingClient.create(address);
    engine = Rig.engineOf(client);
    outer = client.hold("outer", Rig.SHORT.onLost(told::countDown));
  }

  public static void main(String[] args) throws Exception {
    Scenario scenario = Scenario.valueOf(args[1]);
    System.setProperty("jdk.virtualThreadScheduler.parallelism", scenario == Scenario.MANY_TASKS ? "2" : "1");
    new BusyProgram(args[0]).run(scenario);
  }

  private void run(Scenario scenario) throws Exception {
    switch (scenario) {
      case MANY_TASKS -> runManyTasks();
      case QUEUED_TO_SEND -> queueAtTheLock(() -> client.inspect("k"));
      case QUEUED_TO_RUN -> queueAtTheLock(() -> {
        engine.run(engine::problem);
        return null;
      });
      case QUEUED_TO_GET -> queueAtTheLock(outer::isLost);
      case LONE_CALLER -> callAlone();
      case BUSY_CLEANER -> disconnectBesideABusyCleaner();
      case JUMP_UNDER_LOCK -> jumpUnderTheLock();
      case JUMP_BEFORE_LOCK -> jumpBeforeTheLock();
      default -> throw new AssertionError(scenario);
    }
  }

  /** Each task computes, and then locks its own item. Together they keep both carriers busy for longer than a lease. */
  private void runManyTasks() throws Exception {
    List<Task<Void>> tasks = new ArrayList<>();
    for (int i = 0; i < 1600; i++) {
      String key = "item/" + i;
      tasks.add(Task.startVirtual(() -> {
        long end = System.nanoTime() + 10 * Clock.MILLISECOND;
        while (System.nanoTime() < end) {
          Thread.onSpinWait();
        }
        client.hold(key, Rig.LONG).close();
        return null;
      }));
    }
    for (Task<Void> task : tasks) {
      task.get();
    }
    outer.close(); // throws if the key was lost
  }

  /** A virtual thread finds the engine's lock taken, and the next one takes the only carrier for good. */
  private void queueAtTheLock(Callable<?> call) throws Exception {
    engine.run(() -> {
      Thread caller = Task.startVirtual(call).thread;
      Server.until(() -> caller.getState() == Thread.State.BLOCKED);
      Task.startVirtual(CarrierHog::new);
      awaitBlockedTimer();
    });
    long expires = outer.lease.expires();
    new Task<>(() -> { // the timer may have been ahead of the caller, so it must queue again
      Thread.sleep(200);
      engine.run(BusyProgram::awaitBlockedTimer);
      return null;
    });
    Server.until(() -> outer.lease.expires() > expires || !outer.isHeld());
    assertTrue(outer.isHeld(), "the lease is not renewed");
    client.release("outer", outer.token());
    assertTrue(told.await(60, TimeUnit.SECONDS), "the loss is not reported");
  }

  private static void awaitBlockedTimer() {
    Server.until(() -> Thread.getAllStackTraces().keySet().stream()
        .anyMatch(thread -> thread.getName().equals("ticketing-timer") && thread.getState() == Thread.State.BLOCKED));
  }

  /** Occupies a carrier without using the CPU: a thread that waits in a class initializer is pinned. */
  private static final class CarrierHog {
    static {
      new Semaphore(0).acquireUninterruptibly();
    }
  }

  private void disconnectBesideABusyCleaner() throws Exception {
    Connection connection = engine.get(engine::session).connection;
    synchronized (findCleanerLock()) {
      connection.halfClose(); // the server then closes its side
      assertTrue(told.await(30, TimeUnit.SECONDS), "the loss is not reported");
      new Task<>(Executors.callable(engine::close)).get(30, TimeUnit.SECONDS);
    }
    Server.until(((Socket) readField(connection, "socket"))::isClosed);
  }

  /** The jump is left to the next reading outside the lock. */
  private void jumpUnderTheLock() throws Exception {
    stopTheClientsThreads();
    new Engine(engine.settings).close(); // a later client must not displace this one's lock
    Callable<Long> jump = () -> engine.get(() -> {
      long unnoticed = ClockTest.advanceWallClock();
      Clock.now();
      return unnoticed;
    });
    new Task<>(jump).get(); // loads the classes
    Clock.now();
    synchronized (findCleanerLock()) {
      long unnoticed = new Task<>(jump).get(30, TimeUnit.SECONDS);
      assertEquals(unnoticed, ClockTest.readWallOffset());
    }
  }

  /** The code under the lock must not judge a lease by the time before a suspend. */
  private void jumpBeforeTheLock() throws Exception {
    stopTheClientsThreads();
    Call call = new Call('R', 1, "k", 0);
    List<Runnable> entrances =
        List.of(() -> engine.run(engine::problem), () -> engine.get(engine::problem), () -> engine.submit(call));
    for (Runnable entrance : entrances) {
      long unnoticed = ClockTest.advanceWallClock();
      entrance.run();
      assertNotEquals(unnoticed, ClockTest.readWallOffset());
    }
  }

  /** They would read the clock too. */
  private void stopTheClientsThreads() throws Exception {
    outer.close();
    client.close();
    engine.threads.join(Long.MAX_VALUE);
  }

  /** Each file and socket takes this lock to open and to close. A test holds it in place of a virtual thread. */
  private static Object findCleanerLock() throws ReflectiveOperationException {
    Object cleaner = Class.forName("jdk.internal.ref.CleanerFactory").getMethod("cleaner").invoke(null);
    return readField(readField(cleaner, "impl"), "activeList");
  }

  private static Object readField(Object owner, String name) throws ReflectiveOperationException {
    Field field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field.get(owner);
  }

  /** A platform thread in this position would write its own requests. */
  private void callAlone() throws Exception {
    Set<Thread> writers = ConcurrentHashMap.newKeySet();
    Connection connection = engine.get(engine::session).connection;
    Field stream = Connection.class.getDeclaredField("out");
    stream.setAccessible(true);
    stream.set(connection, new FilterOutputStream((OutputStream) stream.get(connection)) {
      @Override
      public void write(byte[] bytes) throws IOException {
        writers.add(Thread.currentThread());
        out.write(bytes);
      }
    });
    Task<Inspection> caller = Task.startVirtual(() -> client.inspect("outer"));
    assertEquals(1, caller.get().holders());
    assertFalse(writers.contains(caller.thread), "a virtual thread has taken the socket's locks");
  }
}

package example.ticketing;

import static example.ticketing.Rig.awaitRenewal;
import static java.time.Duration.ofSeconds;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** The child process of ShortageTest. It runs one scenario, and exits with 0 if the client has behaved. */
final class StarvedProgram {
  private static final Options SHORT = Options.defaults().lease(ofSeconds(6));
  private static final Duration KEEP = ofSeconds(600);
  private static final byte[] PROBE = Wire.request('R', 0, "k");

  private final String address;
  private final TicketingClient client;
  private final List<Ticket> leaders = new CopyOnWriteArrayList<>();
  private final AtomicInteger told = new AtomicInteger();
  private final Options counted = SHORT.onLost(told::incrementAndGet);

  enum Scenario {
    FULL_HEAP, CLOSE_ON_FULL_HEAP, UNLOCK_ON_FULL_HEAP, KEEP_ON_FULL_HEAP, KEEP_FOR_ON_FULL_HEAP, WAIT_ON_FULL_HEAP,
    RENEW_ON_FULL_HEAP, NO_THREAD_TO_TELL, NO_THREAD_AND_A_BLOCKED_CALLBACK, NO_THREAD_AT_CLOSE, NO_THREAD_TO_RECONNECT,
    NO_THREAD_FOR_MANY_CALLS, NO_THREAD_FOR_A_KEY, FULL_STACK, FULL_STACK_IN_WRITE, FULL_STACK_IN_READ
  }

  private interface SocketUse {
    void run(Connection connection) throws IOException;

    default Void tryRun(Connection connection) {
      try {
        run(connection);
      } catch (IOException ignored) {
        // An overflow may end the connection.
      }
      return null;
    }
  }

  private StarvedProgram(String address) {
    this.address = address;
    client = TicketingClient.create(address);
  }

  public static void main(String[] args) throws Exception {
    Shortage.freeHeap(); // loads the class
    StarvedProgram program = new StarvedProgram(args[0]);
    Scenario scenario = Scenario.valueOf(args[1]);
    if (Boolean.getBoolean("virtual")) {
      Task.startVirtual(() -> {
        program.run(scenario);
        return null;
      }).get();
    } else {
      program.run(scenario);
    }
  }

  private void run(Scenario scenario) throws Exception {
    switch (scenario) {
      case FULL_HEAP -> fillHeapBesideWork();
      case CLOSE_ON_FULL_HEAP -> closeOnFullHeap();
      case UNLOCK_ON_FULL_HEAP -> unlockOnFullHeap();
      case KEEP_ON_FULL_HEAP -> keepOnFullHeap(Ticket::close);
      case KEEP_FOR_ON_FULL_HEAP -> keepOnFullHeap(ticket -> ticket.keepFor(KEEP));
      case WAIT_ON_FULL_HEAP -> waitOnFullHeap();
      case RENEW_ON_FULL_HEAP -> renewOnFullHeap();
      case NO_THREAD_TO_TELL -> loseWithoutThreads();
      case NO_THREAD_AND_A_BLOCKED_CALLBACK -> blockACallback();
      case NO_THREAD_AT_CLOSE -> closeWithoutThreads();
      case NO_THREAD_TO_RECONNECT -> reconnectWithoutThreads();
      case NO_THREAD_FOR_MANY_CALLS -> queueWithoutThreads();
      case NO_THREAD_FOR_A_KEY -> spreadWithoutThreads();
      case FULL_STACK -> overflowStack();
      case FULL_STACK_IN_WRITE -> overflowStackIn(connection -> connection.write(PROBE));
      case FULL_STACK_IN_READ -> overflowStackIn(connection -> connection.readAll(1));
      default -> throw new AssertionError(scenario);
    }
    client.close();
    awaitNoThread("timer|spare|reader|writer|connector");
  }

  private void fillHeapBesideWork() throws Exception {
    Ticket ticket = client.hold("k", counted);
    CountDownLatch interrupted = startLeaders();
    long end = System.nanoTime() + 7 * Clock.SECOND; // longer than the leases
    Thread.sleep(1); // the first call needs memory
    while (System.nanoTime() < end) {
      Shortage.fillHeap();
      Thread.sleep(200);
    }
    Shortage.freeHeap();
    // A renewal may have found room. Otherwise the client gets no call, because that could revive its timer.
    Stream.concat(Stream.of(ticket), leaders.stream()).filter(Ticket::isHeld).forEach(this::free);
    Server.until(() -> told.get() >= 3 && interrupted.getCount() == 0);
    check(!ticket.isHeld(), "a lost ticket is held");
    awaitRenewal(client.hold("k", SHORT));
    check(told.get() == 3, "a loss is reported twice");
  }

  private void closeOnFullHeap() throws InterruptedException {
    Ticket ticket;
    do {
      ticket = client.hold("k", SHORT);
    } while (!failsOnFullHeap(ticket::close));
    client.hold("k", SHORT).close();
  }

  private void unlockOnFullHeap() throws InterruptedException {
    FencedLock lock = client.getLock("k", SHORT.shared());
    long token;
    do {
      lock.lock();
      token = lock.token();
    } while (!failsOnFullHeap(lock::unlock));
    client.hold("k", SHORT).close();
    lock.lock();
    check(lock.token() > token, "the thread has reentered a lock that it left");
    lock.unlock();
  }

  private void keepOnFullHeap(Consumer<Ticket> keep) throws InterruptedException {
    String key = "";
    Ticket ticket;
    do {
      key += "k";
      ticket = client.hold(key, Rig.LONG.limit(1).keep(KEEP));
    } while (!failsOnFullHeap(keep, ticket));
    check(!ticket.isHeld(), "a closed ticket is held");
    awaitRenewal(client.hold("other", SHORT));
    check(client.inspect(key).holders() == 1, "a key that was to be kept is released");
    ticket.close();
    check(client.inspect(key).kept(), "a second close does not keep the key");
  }

  /** The heap stays full until the caller returns. The server's reply comes too late to find memory. */
  private void waitOnFullHeap() throws InterruptedException {
    Engine engine = new Engine(new Settings(List.of(address), Secrets.of(null), null, null));
    Ticket rival = client.hold("k", Rig.LONG);
    Wait.toHold(engine, "other", Rig.LONG).run().close(); // connects
    Wait wait = Wait.toHold(engine, "k", SHORT.waitUpTo(ofSeconds(4)));
    Attempt attempt = engine.submit(new Attempt(wait, engine.nextOwner()));
    try {
      boolean failed = failsOnFullHeap(attempt::await);
      check(failed || attempt.reply != null, "a call returns without a reply");
      check(attempt.shortage == null || Clock.now() >= attempt.deadline, "a caller is woken before its deadline");
    } catch (TicketingException ignored) {
      // The timer has found room to fail the call.
    }
    rival.close();
    Wait.toHold(engine, "k", SHORT).run().close();
    engine.close();
  }

  /** The JVM's first renewal finds a little more memory at each try, and so fails at one allocation after another. */
  private void renewOnFullHeap() throws Exception {
    Lease lease = client.hold("k", SHORT).lease;
    byte[][] reserve = new byte[1000][32];
    Rig.engineOf(client).run(() -> {
      Shortage.fillHeap();
      for (int i = 0; i < reserve.length; i++) {
        try {
          lease.tick(lease.expires() - Clock.SECOND);
          break;
        } catch (VirtualMachineError expected) {
          reserve[i] = null;
        }
      }
      Shortage.freeHeap();
    });
    awaitRenewal(client.hold("other", SHORT));
  }

  private static boolean failsOnFullHeap(Consumer<Ticket> call, Ticket ticket) {
    return failsOnFullHeap(() -> call.accept(ticket));
  }

  /** The call can succeed, if another thread frees memory at that moment. */
  private static boolean failsOnFullHeap(Runnable call) {
    try {
      Shortage.fillHeap();
      call.run();
      return false;
    } catch (OutOfMemoryError | InternalError expected) { // the JDK may wrap it while it links a lambda
      return true;
    } finally {
      Shortage.freeHeap();
    }
  }

  private void loseWithoutThreads() throws Exception {
    Log log = new Log();
    Ticket ticket = client.hold("k", counted);
    CountDownLatch interrupted = startLeaders();
    denyThreads();
    free(ticket);
    leaders.forEach(this::free);
    Server.until(() -> told.get() >= 3 && interrupted.getCount() == 0);
    Shortage.allowThreads();
    awaitRenewal(client.hold("k", SHORT));
    log.await("carries on after an error");
    check(log.count("carries on after an error") == 1, "more than the first error is logged");
    check(told.get() == 3, "a loss is reported twice");
  }

  private void blockACallback() throws Exception {
    Semaphore blocker = new Semaphore(0);
    Ticket blocking = client.hold("blocks", SHORT.onLost(blocker::acquireUninterruptibly));
    Ticket lost = client.hold("k", counted);
    Ticket sound = client.hold("sound", SHORT);
    denyThreads();
    free(blocking);
    Server.until(blocker::hasQueuedThreads);
    free(lost);
    Server.until(() -> !lost.isHeld());
    awaitRenewal(sound);
    Shortage.allowThreads();
    Server.until(() -> told.get() == 1);
    blocker.release();
  }

  private void closeWithoutThreads() throws Exception {
    Log log = new Log();
    client.hold("k", counted);
    client.hold("logged", SHORT);
    denyThreads();
    client.close();
    Server.until(() -> told.get() == 1);
    Shortage.allowThreads();
    log.await("lost the lock on \"logged\"");
  }

  private void reconnectWithoutThreads() throws Exception {
    Engine engine = new Engine(new Settings(List.of(address), Secrets.of(null), null, null));
    Ticket ticket = Wait.toHold(engine, "k", Rig.LONG).run();
    denyThreads();
    engine.run(() -> engine.retire(engine.session())); // as after a leader hint
    Call call = engine.submit(new Call('I', engine.nextOwner(), "k", Clock.now() + 60 * Clock.SECOND));
    Thread.sleep(1000); // the old session's two threads exit, which leaves room for only a part of a new one
    Shortage.allowThreads();
    check(Inspection.of(call.await()).holders() == 1, "the key is not held");
    ticket.close();
    engine.close();
  }

  private void queueWithoutThreads() throws Exception {
    Engine engine = new Engine(new Settings(List.of(address), Secrets.of(null), null, null));
    engine.timer.maybeStart();
    denyThreads();
    long startedAt = Clock.now();
    long before = countCreatedThreads();
    List<Call> calls = Stream.generate(() -> new Call('I', engine.nextOwner(), "k", startedAt + 60 * Clock.SECOND))
        .limit(100).map(engine::submit).toList();
    Thread.sleep(1000);
    long tries = countCreatedThreads() - before;
    long ticks = (Clock.now() - startedAt) / Engine.TICK;
    Shortage.allowThreads();
    check(tries <= 2 * ticks, tries + " threads were tried in " + ticks + " ticks");
    calls.forEach(Call::await);
    engine.close();
  }

  private static long countCreatedThreads() {
    return new Thread().threadId();
  }

  private void overflowStack() throws Exception {
    client.hold("k", SHORT).close(); // a class whose initializer overflows would stay unusable
    AtomicInteger keys = new AtomicInteger();
    holdNextKey(keys);
    callOnFullStack(() -> {
      holdNextKey(keys);
      return null;
    });
    check(keys.get() > 2, "no hold has overflowed");
    while (keys.get() > 0) {
      client.hold(Integer.toString(keys.getAndDecrement()), SHORT).close();
    }
  }

  /** The overflow can leave a lock of the JDK's socket locked. The next thread must not wait for it. */
  private void overflowStackIn(SocketUse use) throws Exception {
    InetSocketAddress server = Settings.parseAddress(address);
    Connection connection = new Connection(address, new InetSocketAddress(server.getHostString(), server.getPort()));
    connection.open(null, 30_000);
    use.run(connection); // loads the classes
    callOnFullStack(() -> use.tryRun(connection));
    for (SocketUse next : List.<SocketUse>of(each -> each.write(PROBE), each -> each.readAll(0))) {
      Server.until(new Task<>(() -> next.tryRun(connection))::isDone);
    }
    connection.close();
  }

  /** A worker that cannot lead its share says why, leaves its keys to the others after a lease, and recovers. */
  private void spreadWithoutThreads() throws Exception {
    List<String> keys = List.of("a", "b");
    String seat = Deal.seatKey(Deal.groupKey(keys), 0);
    Ticket onlySeat = client.acquire(seat, Duration.ZERO, SHORT.autoExtend()); // delays the share
    try (Log log = new Log(); Spread worker = client.spread(keys, SHORT, _ -> { })) {
      Server.until(() -> hasThread("leader")); // the member's, whose stack denyThreads must count
      denyThreads();
      onlySeat.release();
      log.await("the worker in \"a/workers-.*OutOfMemoryError");
      log.await("fails for all keys.*a/workers-");
      Shortage.allowThreads();
      Server.until(() -> worker.leading().equals(keys));
    }
  }

  private static void callOnFullStack(Callable<Void> call) throws Exception {
    FutureTask<Void> deep = new FutureTask<>(() -> callAtEachDepth(call));
    if (Thread.currentThread().isVirtual()) {
      Task.startVirtual(Executors.callable(deep));
    } else {
      Thread thread = new Thread(null, deep, "deep", 256 << 10);
      thread.setDaemon(true);
      thread.start();
    }
    Server.until(deep::isDone);
    deep.get();
  }

  /** Fills the stack, and tries the call in each frame on the way back, until it succeeds. */
  private static Void callAtEachDepth(Callable<Void> call) throws Exception {
    try {
      return callAtEachDepth(call);
    } catch (StackOverflowError | InternalError e) {
      return call.call();
    }
  }

  private void holdNextKey(AtomicInteger keys) throws InterruptedException {
    client.hold(Integer.toString(keys.incrementAndGet()), SHORT).close();
  }

  /** Starts lead and a candidate. The result counts down as their work is interrupted. */
  private CountDownLatch startLeaders() {
    CountDownLatch interrupted = new CountDownLatch(2);
    Semaphore never = new Semaphore(0);
    Work<RuntimeException> work = ticket -> {
      leaders.add(ticket);
      try {
        never.acquire();
      } catch (InterruptedException | OutOfMemoryError e) {
        interrupted.countDown();
        never.acquireUninterruptibly(); // a thread that exits would make room for another
      }
    };
    client.candidate("candidate", counted, work);
    new Task<>(() -> {
      client.lead("lead", counted, work);
      return null;
    });
    Server.until(() -> never.getQueueLength() == 2);
    return interrupted;
  }

  private void free(Ticket ticket) {
    try {
      client.release(ticket.keys().get(0), ticket.token());
    } catch (NotHeldException ignored) {
      // The lease has expired, or the release was resent.
    }
  }

  private static void denyThreads() throws Exception {
    awaitNoThread("connector");
    Shortage.denyThreads();
  }

  private static void awaitNoThread(String roles) {
    Server.until(() -> !hasThread(roles));
  }

  private static boolean hasThread(String roles) {
    return Thread.getAllStackTraces().keySet().stream()
        .anyMatch(thread -> thread.getName().matches("ticketing-(" + roles + ")"));
  }

  private static void check(boolean condition, String otherwise) {
    if (!condition) {
      throw new AssertionError(otherwise);
    }
  }
}

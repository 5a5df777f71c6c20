package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.function.BooleanSupplier;
import java.util.function.IntSupplier;

/** Runs the same steps on the JDK's locks and on ours. Its arguments are an address and kinds of thread. */
public final class LockScenarios {
  /** A step is a thread, a lock and a call. Ours must give the JDK's result, or the documented one after "=". */
  private static final List<String> SCRIPTS = List.of(
      "a write lock, a write lock, b write try, b write timed, b write unlock, a write unlock, b write try,"
          + " a write unlock, a write unlock, b write try, a write held, b write held, b write unlock",
      "a read lock, a write held, a write unlock, b read try, b write unlock, a read unlock, b read unlock",
      "a write lock, a read held, a read unlock, a read lock, a read unlock, b read try, a write unlock",
      "a write interrupt, a write interruptibly, a write interrupt, a write timed, a write held, a write interrupted",
      "a write interrupt, a write lock, a write try, a write unlock, a write unlock, a write interrupted",
      "a write lock, a write interrupt, a write interruptibly, a write unlock, a write held",
      "a write lock, b write queue, c write queue, a write unlock, b write held, b write unlock, c write held,"
          + " c write unlock",
      "a read lock, b write queue, a read lock, a read unlock, a read unlock, b write held, b write unlock",
      "a read lock, a write try =NotExecutedException, a read unlock",
      "a write lock, a read lock, a write unlock, a write held, a read held, b write try, b read try =false,"
          + " a read unlock, b read try, b read unlock, b read unlock =IllegalMonitorStateException",
      "a write condition =UnsupportedOperationException");

  private final TicketingClient client;
  private final Executor executor;

  private record Side(Lock lock, BooleanSupplier held) {}

  private record Subject(Side read, Side write, IntSupplier waiters) {}

  private LockScenarios(TicketingClient client, Executor executor) {
    this.client = client;
    this.executor = executor;
  }

  public static void main(String[] args) throws Exception {
    try (TicketingClient client = TicketingClient.create(args[0])) {
      for (String threads : List.of(args).subList(1, args.length)) {
        Executor executor = switch (threads) {
          case "platform" -> body -> Threads.create("test", body).start();
          case "pool" -> ForkJoinPool.commonPool();
          default -> Executors.newVirtualThreadPerTaskExecutor();
        };
        new LockScenarios(client, executor).runAll();
        if (threads.equals("virtual")) { // an interrupt would close the socket that all threads share
          var settings = new Settings(List.of(args[0]), Secrets.of(null), null, null);
          CompletableFuture.runAsync(() -> InboxTest.assertNeverReads(settings), executor).join();
        }
      }
    }
  }

  private void runAll() throws Exception {
    assertEquals(20, deposit(new ReentrantLock(true), new ReentrantLock(true)));
    assertEquals(20, deposit(client.getLock("account", Rig.LONG), client.getLock("audit", Rig.LONG)));
    for (String script : SCRIPTS) {
      compare(List.of(script.split(", ")));
    }
    compare(randomScript(new Random(1)));
  }

  /** A wait that ran the pool's other tasks on its thread would let them reenter. */
  private int deposit(Lock account, Lock audit) throws InterruptedException {
    AtomicInteger balance = new AtomicInteger();
    CountDownLatch done = new CountDownLatch(20);
    Runnable nothing = () -> { };
    CompletableFuture.runAsync(() -> deposit(account, balance, done, () -> {
      for (int i = 0; i < 19; i++) {
        CompletableFuture.runAsync(() -> deposit(account, balance, done, nothing), executor);
      }
      audit.lock();
      audit.unlock();
    }), executor);
    done.await();
    return balance.get();
  }

  private static void deposit(Lock account, AtomicInteger balance, CountDownLatch done, Runnable meanwhile) {
    account.lock();
    int before = balance.get();
    meanwhile.run();
    balance.set(before + 1);
    account.unlock();
    done.countDown();
  }

  /** Steps that never block, without the upgrades and downgrades that differ. */
  private static List<String> randomScript(Random random) {
    List<String> steps = new ArrayList<>();
    for (int i = 0; i < 200; i++) {
      String call = List.of("try", "unlock", "unlock", "held").get(random.nextInt(4));
      int thread = random.nextInt(3);
      boolean writes = call.equals("try") ? thread == 0 : random.nextBoolean();
      steps.add("abc".charAt(thread) + (writes ? " write " : " read ") + call);
    }
    return steps;
  }

  private void compare(List<String> steps) throws Exception {
    var jdk = new ReentrantReadWriteLock(true);
    List<String> expected = run(steps, new Subject(new Side(jdk.readLock(), () -> jdk.getReadHoldCount() > 0),
        new Side(jdk.writeLock(), jdk::isWriteLockedByCurrentThread), jdk::getQueueLength));
    String key = "k" + System.nanoTime();
    FencedLock read = client.getLock(key, Rig.LONG.shared());
    FencedLock write = client.getLock(key, Rig.LONG);
    List<String> actual = run(steps, new Subject(new Side(read, read::isHeldByCurrentThread),
        new Side(write, write::isHeldByCurrentThread), () -> client.inspect(key).waiters()));
    for (int i = 0; i < steps.size(); i++) {
      String[] step = steps.get(i).split("=");
      assertEquals(step.length > 1 ? step[1] : expected.get(i), actual.get(i), steps.subList(0, i + 1).toString());
    }
  }

  private List<String> run(List<String> steps, Subject subject) throws Exception {
    Map<String, Actor> actors = new HashMap<>();
    List<String> results = new ArrayList<>();
    for (String step : steps) {
      String[] words = step.split(" ");
      Actor actor = actors.computeIfAbsent(words[0], name -> new Actor(executor));
      Side side = words[1].equals("read") ? subject.read() : subject.write();
      int waiters = words[2].equals("queue") ? subject.waiters().getAsInt() : -1;
      FutureTask<String> result = actor.submit(() -> call(side, words[2]));
      if (waiters >= 0) {
        Server.until(() -> subject.waiters().getAsInt() > waiters);
      }
      results.add(waiters >= 0 ? "queued" : result.get());
    }
    for (Actor actor : actors.values()) {
      actor.submit(() -> {
        for (Side side : List.of(subject.read(), subject.write())) {
          while (side.held().getAsBoolean()) {
            side.lock().unlock();
          }
        }
        actor.stopped = true;
        return "";
      }).get();
    }
    return results;
  }

  private static String call(Side side, String call) {
    Lock lock = side.lock();
    try {
      switch (call) {
        case "lock", "queue" -> lock.lock();
        case "interruptibly" -> lock.lockInterruptibly();
        case "unlock" -> lock.unlock();
        case "condition" -> lock.newCondition();
        case "interrupt" -> Thread.currentThread().interrupt();
        default -> {
          return String.valueOf(switch (call) {
            case "try" -> lock.tryLock();
            case "timed" -> lock.tryLock(10, TimeUnit.MILLISECONDS);
            case "held" -> side.held().getAsBoolean();
            case "interrupted" -> Thread.interrupted();
            default -> throw new AssertionError(call);
          });
        }
      }
      return "returned";
    } catch (InterruptedException | RuntimeException e) {
      return e.getClass().getSimpleName();
    }
  }

  /** One task of the executor that takes steps, and keeps its interrupt status between them. */
  private static final class Actor {
    private final BlockingQueue<Runnable> steps = new LinkedBlockingQueue<>();
    private boolean stopped;

    Actor(Executor executor) {
      executor.execute(() -> {
        while (!stopped) {
          take().run();
        }
      });
    }

    FutureTask<String> submit(Callable<String> step) {
      var task = new FutureTask<>(step);
      steps.add(task);
      return task;
    }

    private Runnable take() {
      try {
        return steps.take();
      } catch (InterruptedException e) {
        Runnable step = take();
        Thread.currentThread().interrupt();
        return step;
      }
    }
  }
}

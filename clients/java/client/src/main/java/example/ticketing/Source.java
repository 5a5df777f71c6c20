package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;
import static example.ticketing.Clock.SECOND;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/**
 * Reads a secret or a certificate again before each dial (§4.1, §4.4). One read is in flight, on a thread of its own,
 * so a slow file or function delays a connection only briefly. Only the connector's thread uses this class.
 */
final class Source<T> {
  private static final long READ_TIMEOUT = 250 * MILLISECOND;
  private static final long READ_TIMEOUT_IF_REJECTED = SECOND;

  private final String name;
  private final Callable<T> read;
  private final Consumer<T> store; // runs on the connector's thread
  private FutureTask<T> pendingRead; // the read that is in flight, or finished too late for its connection
  private boolean warned; // reset by a read that succeeds in time

  Source(String name, Callable<T> read, Consumer<T> store) {
    this.name = name;
    this.read = read;
    this.store = store;
  }

  /** Reads again, and waits briefly for the result: longer if a server has rejected the stored one. */
  void refresh(BooleanSupplier rejected, Consumer<String> warn) {
    if (pendingRead != null && pendingRead.isDone()) {
      await(0, warn);
    }
    boolean fresh = pendingRead == null;
    if (fresh) {
      FutureTask<T> task = new FutureTask<>(read);
      Threads.create(name, task).start(); // not an internal thread: close must not wait for user code
      pendingRead = task;
    }
    boolean stored = await(rejected.getAsBoolean() ? READ_TIMEOUT_IF_REJECTED : READ_TIMEOUT, warn);
    if (stored && fresh) {
      warned = false;
    }
  }

  private boolean await(long nanos, Consumer<String> warn) {
    String problem;
    try {
      T found = pendingRead.get(nanos, TimeUnit.NANOSECONDS);
      pendingRead = null;
      store.accept(found);
      return true;
    } catch (InterruptedException closing) {
      Thread.currentThread().interrupt();
      return false;
    } catch (ExecutionException e) {
      pendingRead = null;
      problem = e.getCause().toString();
    } catch (TimeoutException e) {
      problem = "no result after " + nanos / MILLISECOND + " ms";
    }
    if (!warned) {
      warned = true;
      warn.accept("cannot read the " + name + "; using the last one: " + problem);
    }
    return false;
  }
}

package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadFactory;

/** Runs on its own thread. */
final class Task<T> extends FutureTask<T> {
  final Thread thread;

  Task(Callable<T> body) {
    this(body, task -> Threads.create("test", task));
  }

  private Task(Callable<T> body, ThreadFactory factory) {
    super(body);
    thread = factory.newThread(this);
    thread.start();
  }

  /** Needs Java 21. It uses reflection, because the tests compile for Java 17. */
  static <T> Task<T> startVirtual(Callable<T> body) {
    try {
      Object builder = Thread.class.getMethod("ofVirtual").invoke(null);
      Object factory = Class.forName("java.lang.Thread$Builder").getMethod("factory").invoke(builder);
      return new Task<>(body, (ThreadFactory) factory);
    } catch (ReflectiveOperationException e) {
      throw new AssertionError("this JVM has no virtual threads", e);
    }
  }

  Throwable failure() {
    return assertThrows(ExecutionException.class, this::get).getCause();
  }
}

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

  static <T> Task<T> startVirtual(Callable<T> body) {
    return new Task<>(body, Thread.ofVirtual().factory());
  }

  Throwable failure() {
    return assertThrows(ExecutionException.class, this::get).getCause();
  }
}

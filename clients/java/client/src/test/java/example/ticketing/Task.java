package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/** Runs on its own thread. */
final class Task<T> extends FutureTask<T> {
  final Thread thread = Threads.create("test", this);

  Task(Callable<T> body) {
    super(body);
    thread.start();
  }

  Throwable failure() {
    return assertThrows(ExecutionException.class, this::get).getCause();
  }
}

package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;
import static example.ticketing.Clock.SECOND;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.BooleanSupplier;

/** A real server on a free port, and the clients made for it. TICKETING names the program. */
public final class Server implements AutoCloseable {
  static final String PROGRAM = System.getenv().getOrDefault("TICKETING", "../../../bin/ticketing");

  public final String address;

  private final List<String> settings = new ArrayList<>(
      List.of("LISTEN_ADDR=127.0.0.1:0", "ADMIN_ADDR=", "LOG_LEVEL=error", "DRAIN_TIMEOUT=0s", "MAX_CONNECTIONS=100"));
  private final List<TicketingClient> clients = new ArrayList<>();
  private Process process;

  public Server(String... more) {
    settings.addAll(List.of(more));
    address = start();
    settings.add("LISTEN_ADDR=" + address);
  }

  public synchronized TicketingClient client() {
    clients.add(TicketingClient.create(address));
    return clients.get(clients.size() - 1);
  }

  public String start() {
    var builder = new ProcessBuilder(PROGRAM, "serve");
    builder.environment().clear();
    builder.environment().put("STATE_DIR", "");
    settings.forEach(each -> builder.environment().put(each.split("=")[0], each.split("=", 2)[1]));
    try {
      process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
      return Objects.requireNonNull(process.inputReader().readLine(), "the server has exited").split(" ")[1];
    } catch (IOException e) {
      throw new UncheckedIOException("run make build first", e);
    }
  }

  public void kill() {
    process.destroyForcibly().onExit().join();
  }

  @Override
  public synchronized void close() {
    clients.forEach(TicketingClient::close);
    kill();
  }

  /** Waits for what must happen, for less than the leases of the tests that rely on it. */
  public static void until(BooleanSupplier condition) {
    long deadline = System.nanoTime() + 60 * SECOND;
    while (!condition.getAsBoolean()) {
      if (System.nanoTime() - deadline > 0) {
        throw new AssertionError("not true after 60 s");
      }
      Threads.backOffUninterruptibly(20 * MILLISECOND);
    }
  }
}

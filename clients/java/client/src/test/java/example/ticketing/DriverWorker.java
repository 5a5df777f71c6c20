package example.ticketing;

import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** A job of the form spread. */
final class DriverWorker {
  private final TicketingClient client;
  private final CompletableFuture<Spread> spread = new CompletableFuture<>();
  private final Map<String, String> tokens = new ConcurrentHashMap<>(); // the token of each key's latest step
  private volatile List<String> failing = List.of(); // the keys whose steps fail
  private volatile Duration delay = Duration.ZERO; // how long a failing step takes
  private volatile Log log; // since the worker began

  DriverWorker(TicketingClient client) {
    this.client = client;
  }

  /** Runs the worker until it has ended. SIGTERM closes it. */
  Map<String, Object> run(JsonObject q) throws InterruptedException {
    try (Log opened = new Log()) {
      log = opened;
      Spread started = client.spread(Driver.texts(q, "keys"), Driver.options(q), this::step);
      Runtime.getRuntime().addShutdownHook(new Thread(started::close));
      spread.complete(started);
      started.await();
    }
    return Map.of();
  }

  /** Executes a request that names this worker. */
  Map<String, Object> call(JsonObject q) {
    switch (Driver.text(q, "do")) {
      case "status" -> {
        return Map.of("leading", spread.join().leading(), "tokens", Map.copyOf(tokens), "log", log.messages());
      }
      case "fail" -> {
        delay = Driver.time(q, "wait");
        failing = Driver.texts(q, "keys");
      }
      case "cancel" -> spread.join().stop();
      case "close_candidate" -> spread.join().close();
      default -> {
        return Map.of("result", "unsupported");
      }
    }
    return Map.of();
  }

  private void step(Ticket ticket) throws InterruptedException {
    tokens.put(ticket.key(), Long.toString(ticket.token()));
    if (failing.contains(ticket.key())) {
      Thread.sleep(delay);
      throw new IllegalStateException("failed");
    }
  }
}

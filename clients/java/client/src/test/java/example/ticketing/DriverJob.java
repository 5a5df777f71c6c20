package example.ticketing;

import com.google.gson.JsonObject;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** A job whose work takes the kit's steps. It is told to stop by an interrupt, or in hold also by onLost. */
final class DriverJob {
  final BlockingQueue<JsonObject> steps = new LinkedBlockingQueue<>();
  final boolean isCandidate;
  final CompletableFuture<Candidate> candidate = new CompletableFuture<>();

  private final Driver driver;
  private final TicketingClient client;
  private final AtomicInteger losses = new AtomicInteger();
  private int interrupts;
  private int run;
  private volatile Log log; // since the candidate began

  private static final class Failure extends Exception {
    private static final long serialVersionUID = 1;
  }

  DriverJob(Driver driver, TicketingClient client, boolean isCandidate) {
    this.isCandidate = isCandidate;
    this.driver = driver;
    this.client = client;
  }

  Map<String, Object> run(JsonObject q) {
    List<String> keys = Driver.texts(q, "keys");
    try {
      switch (Driver.text(q, "form")) {
        case "hold" -> client.hold(keys, Driver.options(q).onLost(losses::incrementAndGet), this::work);
        case "try_hold" -> {
          boolean ran = client.tryHold(keys, Driver.options(q).onLost(losses::incrementAndGet), this::work);
          return Map.of("result", ran ? "ok" : "skipped");
        }
        case "lead" -> client.lead(keys.get(0), Driver.options(q), this::work);
        case "candidate" -> campaign(keys.get(0), Driver.options(q));
        default -> {
          return Map.of("result", "unsupported");
        }
      }
      return Map.of();
    } catch (Failure | InterruptedException | ReleaseException e) {
      String result = e instanceof Failure ? "failed" : e instanceof ReleaseException ? "release_failed" : "cancelled";
      return Map.of("result", result, "message", e.toString());
    }
  }

  Map<String, Object> status() {
    return Map.of("held", candidate.join().isLeader(), "log", log.messages());
  }

  /** Runs a candidate until it has ended. SIGTERM closes it. */
  private void campaign(String key, Options options) throws InterruptedException {
    try (Log opened = new Log()) {
      log = opened;
      Candidate started = client.candidate(key, options, this::work);
      Runtime.getRuntime().addShutdownHook(new Thread(started::close));
      candidate.complete(started);
      started.await();
    }
  }

  private void work(Ticket ticket) throws Failure, InterruptedException {
    run++;
    interrupts = 0;
    while (true) {
      JsonObject step = next();
      String name = Driver.text(step, "step");
      if (name.equals("fail")) {
        throw new Failure();
      } else if (name.equals("stop") && interrupts > 0) {
        throw new InterruptedException();
      } else if (name.equals("stop") || name.equals("return")) {
        if (interrupts > 0) {
          Thread.currentThread().interrupt();
        }
        return;
      }
      driver.report(step.get("id").getAsInt(), () -> take(step, ticket));
    }
  }

  private JsonObject next() {
    while (true) {
      try {
        return steps.take();
      } catch (InterruptedException e) {
        interrupts++;
      }
    }
  }

  private Map<String, Object> take(JsonObject step, Ticket ticket) throws InterruptedException {
    switch (Driver.text(step, "step")) {
      case "look" -> {
        return Map.of("token", Long.toString(ticket.token()), "held", ticket.isHeld(), "run", run,
            "told", interrupts + losses.get());
      }
      case "slot" -> {
        return Driver.slotOf(ticket);
      }
      case "keep" -> ticket.keepFor(Driver.time(step, "keep"));
      case "cancel" -> candidate.join().stop();
      case "release" -> ticket.release();
      case "close" -> ticket.close();
      case "hold" -> client.hold(Driver.texts(step, "keys"), Driver.options(step), inner -> { });
      default -> sleep(System.nanoTime() + Driver.time(step, "wait").toNanos());
    }
    return Map.of();
  }

  private void sleep(long until) {
    try {
      TimeUnit.NANOSECONDS.sleep(until - System.nanoTime());
    } catch (InterruptedException e) {
      interrupts++;
      sleep(until);
    }
  }
}

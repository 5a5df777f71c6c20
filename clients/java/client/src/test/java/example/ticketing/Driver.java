package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Map.entry;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;

/** The driver for ticketing conform; see docs/guide/write-a-client.md. */
public final class Driver {
  private static final List<String> DIFFERENCES =
      List.of("first_end_counts", "release_reports_loss", "interrupt_ends_lead");

  private final PrintStream out = new PrintStream(System.out, true, UTF_8);
  private final Gson gson = new Gson();
  private final Map<Integer, Thread> calls = new ConcurrentHashMap<>();
  private final Map<Integer, Ticket> tickets = new ConcurrentHashMap<>();
  private final Set<Integer> jobs = ConcurrentHashMap.newKeySet();
  private final Map<Integer, DriverJob> jobsById = new ConcurrentHashMap<>();
  private final Map<Integer, DriverWorker> workers = new ConcurrentHashMap<>();
  /** Each lets the work of a hold return, and throws what that hold throws. */
  private final Map<Ticket, Runnable> workEnds = new ConcurrentHashMap<>();
  private volatile TicketingClient client;

  /** Returns the fields of a report. */
  interface Action {
    Map<String, Object> run() throws InterruptedException;
  }

  public static void main(String[] args) throws IOException {
    Driver driver = new Driver();
    new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines()
        .forEach(line -> driver.start(JsonParser.parseString(line).getAsJsonObject()));
  }

  private void start(JsonObject request) {
    int id = request.get("id").getAsInt();
    if ("spread".equals(text(request, "form"))) {
      workers.put(id, new DriverWorker(client));
    } else if (text(request, "do").equals("job")) {
      jobsById.put(id, new DriverJob(this, client, text(request, "form").equals("candidate")));
    }
    if (text(request, "do").equals("step")) {
      job(request).steps.add(request);
    } else if (Set.of("open", "close", "cancel").contains(text(request, "do"))) {
      report(id, () -> execute(id, request));
    } else {
      Thread thread = Threads.create("driver", () -> report(id, () -> execute(id, request)));
      calls.put(id, thread);
      thread.start();
    }
  }

  void report(int id, Action action) {
    Map<String, Object> report = new HashMap<>(Map.of("id", id, "result", "ok"));
    try {
      report.putAll(action.run());
    } catch (NotGrantedException e) {
      String reason = e instanceof BusyException ? "busy" : e instanceof NotHeldException ? "not_held" : "timeout";
      report.putAll(Map.of("result", "not_granted", "reason", reason, "message", e.toString()));
    } catch (NotExecutedException | IllegalArgumentException e) {
      report.putAll(Map.of("result", "not_executed", "message", withCauses(e)));
    } catch (IndeterminateException | ReleaseException | InterruptedException e) {
      report.putAll(Map.of("result", "indeterminate", "message", e.toString()));
    }
    calls.remove(id);
    out.println(gson.toJson(report));
  }

  private Map<String, Object> execute(int id, JsonObject q) throws InterruptedException {
    if (workers.containsKey(id)) {
      return workers.get(id).run(q);
    }
    DriverWorker worker = q.has("call") ? workers.get(q.get("call").getAsInt()) : null;
    return worker == null ? call(id, q) : worker.call(q);
  }

  private Map<String, Object> call(int id, JsonObject q) throws InterruptedException {
    Ticket ticket = q.has("ticket") ? tickets.get(q.get("ticket").getAsInt()) : null;
    List<String> keys = q.has("key") ? List.of(text(q, "key")) : texts(q, "keys");
    switch (text(q, "do")) {
      case "open" -> {
        open(q);
        return capabilities();
      }
      case "acquire" -> {
        return granted(id, client.acquire(keys, time(q, "budget"), options(q)));
      }
      case "hold" -> {
        if (q.has("keep")) {
          return holdWithWork(id, keys, options(q));
        }
        jobs.add(id);
        return granted(id, client.hold(keys, options(q)));
      }
      case "job" -> {
        return jobsById.get(id).run(q);
      }
      case "status" -> {
        return job(q).status();
      }
      case "close_candidate" -> job(q).candidate.join().close();
      case "release" -> {
        if (ticket == null) {
          client.release(keys, Long.parseUnsignedLong(text(q, "token")));
        } else if (workEnds.containsKey(ticket)) {
          workEnds.get(ticket).run();
        } else if (jobs.contains(q.get("ticket").getAsInt())) {
          ticket.close();
        } else {
          ticket.release();
        }
        return Map.of("result", "released", "confirmed", ticket == null || ticket.releaseConfirmed());
      }
      case "held" -> {
        return Map.of("result", ticket.isHeld() ? "held" : "not_held");
      }
      case "slot" -> {
        return slotOf(ticket);
      }
      case "slots" -> {
        return unlessRefused(() -> Map.of("all_slots", ticket.slots(), "keys", ticket.keys()));
      }
      case "inspect" -> {
        Inspection found = client.inspect(keys.get(0));
        return Map.of("holders", found.holders(), "waiters", found.waiters(), "names", found.names());
      }
      case "cancel" -> cancel(q);
      case "close" -> Optional.ofNullable(client).ifPresent(TicketingClient::close);
      default -> {
        return Map.of("result", "unsupported");
      }
    }
    return Map.of();
  }

  private static Map<String, Object> capabilities() {
    return Map.ofEntries(entry("extensions", true), entry("level", 2), entry("jobs", true), entry("candidates", true),
        entry("certificates", true), entry("certificate_fallback", true), entry("first_dial", true),
        entry("slots", true), entry("permits", true), entry("spread", true), entry("ticket_close", true),
        entry("differences", DIFFERENCES));
  }

  static Map<String, Object> slotOf(Ticket ticket) {
    return unlessRefused(() -> Map.of("slot", ticket.slot()));
  }

  private static Map<String, Object> unlessRefused(Supplier<Map<String, Object>> read) {
    try {
      return read.get();
    } catch (IllegalStateException e) {
      return Map.of("result", "not_executed", "message", e.toString());
    }
  }

  /** Starts a hold that takes its work, as keep requires, and reports when the work has begun. */
  private Map<String, Object> holdWithWork(int id, List<String> keys, Options options) {
    var begun = new CompletableFuture<Ticket>();
    var mayReturn = new CompletableFuture<Void>();
    var ended = new CompletableFuture<Void>();
    Threads.create("driver", () -> {
      try {
        client.hold(keys, options, ticket -> {
          begun.complete(ticket);
          mayReturn.join();
        });
        ended.complete(null);
      } catch (InterruptedException | RuntimeException e) {
        begun.completeExceptionally(e);
        ended.completeExceptionally(e);
      }
    }).start();
    Ticket ticket = resultOf(begun);
    workEnds.put(ticket, () -> {
      mayReturn.complete(null);
      resultOf(ended);
    });
    return granted(id, ticket);
  }

  private static <T> T resultOf(CompletableFuture<T> future) {
    try {
      return future.join();
    } catch (CompletionException e) {
      throw e.getCause() instanceof RuntimeException cause ? cause : e;
    }
  }

  private DriverJob job(JsonObject q) {
    return jobsById.get(q.get("call").getAsInt());
  }

  private void cancel(JsonObject q) {
    if (job(q) != null && job(q).isCandidate) {
      job(q).candidate.join().stop();
    } else {
      Optional.ofNullable(calls.get(q.get("call").getAsInt())).ifPresent(Thread::interrupt);
    }
  }

  private Map<String, Object> granted(int id, Ticket ticket) {
    tickets.put(id, ticket);
    return Map.of("result", "granted", "token", Long.toString(ticket.token()));
  }

  private void open(JsonObject q) {
    Optional.ofNullable(client).ifPresent(TicketingClient::close);
    if (q.has("from_env") && !q.has("env") && !q.has("name")) {
      client = TicketingClient.fromEnv();
      return;
    }
    var builder = q.has("from_env") ? TicketingClient.builderFromEnv(variables(q)) : builder(q);
    Optional.ofNullable(text(q, "name")).ifPresent(builder::name);
    client = builder.build();
  }

  private static Map<String, String> variables(JsonObject q) {
    if (!q.has("env")) {
      return System.getenv();
    }
    Map<String, String> variables = new HashMap<>();
    q.getAsJsonObject("env").asMap().forEach((name, value) -> variables.put(name, value.getAsString()));
    return variables;
  }

  private static String withCauses(Throwable e) {
    return e.getCause() == null ? e.toString() : e + "; caused by " + withCauses(e.getCause());
  }

  private static TicketingClient.Builder builder(JsonObject q) {
    var builder = TicketingClient.builder(String.join(",", texts(q, "addresses"))).secret(text(q, "secret"));
    Optional.ofNullable(text(q, "secret_file")).map(Path::of).ifPresent(builder::secretFile);
    if (q.has("cert")) {
      builder.tls(Path.of(text(q, "ca")), Path.of(text(q, "cert")), Path.of(text(q, "cert_key")));
    } else if (q.has("ca")) {
      builder.tls(Path.of(text(q, "ca")));
    }
    return builder;
  }

  static Options options(JsonObject q) {
    Options options = Options.defaults();
    for (String field : q.keySet()) {
      options = switch (field) {
        case "wait" -> options.waitUpTo(time(q, field));
        case "long_wait" -> options.longWait(time(q, field));
        case "lease" -> options.lease(time(q, field));
        case "keep" -> options.keep(time(q, field));
        case "interval" -> options.interval(time(q, field));
        case "limit" -> options.limit(q.get(field).getAsInt());
        case "slots" -> options.slots(q.get(field).getAsInt());
        case "permits" -> options.permits(q.get(field).getAsInt());
        case "name" -> options.name(text(q, field));
        case "shared" -> options.shared();
        case "extend" -> options.autoExtend();
        default -> options;
      };
    }
    boolean logsLoss = "candidate".equals(text(q, "form")) || "spread".equals(text(q, "form"));
    return logsLoss ? options : options.onLost(() -> { }); // onLost replaces the warning
  }

  static String text(JsonObject q, String field) {
    return q.has(field) ? q.get(field).getAsString() : null;
  }

  static List<String> texts(JsonObject q, String field) {
    return q.has(field) ? q.getAsJsonArray(field).asList().stream().map(JsonElement::getAsString).toList() : List.of();
  }

  static Duration time(JsonObject q, String field) {
    return Duration.ofNanos(Math.round(q.get(field).getAsDouble() * 1e9));
  }
}

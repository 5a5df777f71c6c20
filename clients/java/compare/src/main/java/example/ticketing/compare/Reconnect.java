package example.ticketing.compare;

import example.ticketing.Options;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import example.ticketing.TicketingException;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;

/**
 * Runs the Java clients of the Go benchmark BenchmarkReconnectStorm, in three steps: each client takes a lock; after
 * the failover each takes another; the lost locks are counted. After each step, it prints a count and waits for
 * input.
 */
public final class Reconnect {
  private Reconnect() {}

  /** Takes the number of clients, the lease in seconds, the CA file and the addresses. */
  public static void main(String[] args) throws IOException, InterruptedException {
    Options extended = Options.defaults().lease(Duration.ofSeconds(Long.parseLong(args[1]))).autoExtend();
    TicketingClient.Builder builder = TicketingClient.builder(Arrays.copyOfRange(args, 3, args.length));
    if (!args[2].isEmpty()) {
      builder.tls(Path.of(args[2]));
    }
    List<Ticket> tickets = new ArrayList<>();
    List<Callable<Ticket>> calls = new ArrayList<>();
    for (int i = 0; i < Integer.parseInt(args[0]); i++) {
      TicketingClient client = builder.build();
      String key = "new-" + i;
      tickets.add(client.acquire("held-" + i, Duration.ZERO, extended));
      calls.add(() -> acquire(client, key));
    }
    endStep(tickets.size());
    endStep(Executors.newCachedThreadPool().invokeAll(calls).size());
    endStep(tickets.stream().filter(ticket -> !ticket.isHeld()).count());
  }

  private static Ticket acquire(TicketingClient client, String key) throws InterruptedException {
    Options options = Options.defaults().waitUpTo(Duration.ofMinutes(1)).lease(Duration.ofSeconds(250));
    while (true) {
      try {
        return client.acquire(key, Duration.ZERO, options);
      } catch (TicketingException e) {
        Thread.sleep(100);
      }
    }
  }

  private static void endStep(long number) throws IOException {
    System.out.println(number);
    System.in.read();
  }
}

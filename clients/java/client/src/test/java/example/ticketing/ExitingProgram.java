package example.ticketing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.logging.Logger;

/**
 * The program of ExitTest. Its work starts a thread that echoes stdin, and then the JVM exits with code 3. One shutdown
 * hook ends the job and closes the client. A second, slow one returns only at the end of stdin.
 */
final class ExitingProgram {
  /** How the work is run, and how the hook ends it. */
  enum Form {
    CANDIDATE, STOPPED_CANDIDATE, CANDIDATE_AND_KEEP, SPREAD, HOLD, INTERRUPTED_LEAD, NESTED_LEAD, CLOSED_LEAD
  }

  /** Who calls System.exit. For a BYSTANDER and NOBODY, the work goes on until the end of stdin. */
  enum Caller { WORK, WORK_WITH_CHILD, STOPPED_WORK, BYSTANDER, NOBODY }

  private static final Logger LOGGER = Logger.getLogger("example.ticketing");

  private final TicketingClient client;
  private final Caller caller;
  private final Event inputEnded = new Event();
  private final Event jobEnded = new Event();
  private final CompletableFuture<Candidate> candidate = new CompletableFuture<>();
  private final CompletableFuture<Spread> spread = new CompletableFuture<>();
  private final Thread main = Thread.currentThread();
  private volatile Ticket workTicket;
  private volatile Ticket otherTicket; // a renewed lock that has nothing to do with the work

  private ExitingProgram(TicketingClient client, Caller caller) {
    this.client = client;
    this.caller = caller;
  }

  /** The arguments are the server's address, a Form, a Caller, and the lease in seconds. */
  public static void main(String[] args) throws ExecutionException {
    if (Boolean.getBoolean("brokenLog")) {
      LOGGER.setFilter(record -> {
        throw new NoClassDefFoundError("a class of the logging library");
      });
    }
    Options options = Options.defaults().lease(Duration.ofSeconds(Long.parseLong(args[3])));
    new ExitingProgram(TicketingClient.create(args[0]), Caller.valueOf(args[2])).run(Form.valueOf(args[1]), options);
  }

  private void run(Form form, Options options) throws ExecutionException {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> close(form)));
    Runtime.getRuntime().addShutdownHook(new Thread(inputEnded::awaitUninterruptibly));
    try {
      var acquireOther = new FutureTask<>(() -> client.acquire("other", Duration.ZERO, options.autoExtend()));
      new Thread(acquireOther).start();
      otherTicket = acquireOther.get();
      Work<RuntimeException> nested = ticket -> client.hold("inner", options, inner -> work(ticket));
      switch (form) {
        case CANDIDATE, STOPPED_CANDIDATE -> client.hold("outer", options, outer -> {
          candidate.complete(client.candidate("k", options, nested));
          candidate.join().await();
        });
        case CANDIDATE_AND_KEEP -> {
          client.hold("daily", options.keep(Duration.ofMinutes(30)), daily -> {
            candidate.complete(client.candidate("k", options, this::work));
            candidate.join().await();
          });
          jobEnded.set();
        }
        case SPREAD -> client.hold("outer", options, outer -> {
          spread.complete(client.spread(List.of("k"), options, nested));
          spread.join().await();
        });
        case HOLD -> client.hold("k", options, this::work);
        case NESTED_LEAD -> client.hold("outer", options,
            outer -> client.lead("middle", options, middle -> client.lead("k", options, nested)));
        default -> client.hold("outer", options, outer -> client.lead("k", options, nested));
      }
    } catch (InterruptedException | NotHeldException ended) {
      jobEnded.set();
    }
  }

  private void close(Form form) {
    switch (form) {
      case CANDIDATE -> candidate.join().close();
      case SPREAD -> spread.join().close();
      case STOPPED_CANDIDATE -> {
        candidate.join().stop();
        while (!workTicket.lease.trapped) {
          Threads.backOffUninterruptibly(10 * Clock.MILLISECOND);
        }
      }
      case CANDIDATE_AND_KEEP -> {
        candidate.join().close();
        jobEnded.awaitUninterruptibly();
      }
      case INTERRUPTED_LEAD, NESTED_LEAD -> {
        main.interrupt();
        jobEnded.awaitUninterruptibly();
      }
      case CLOSED_LEAD -> {
        client.close();
        jobEnded.awaitUninterruptibly();
      }
      default -> { }
    }
    client.close();
    System.out.println("held after close: work " + workTicket.isHeld() + ", other " + otherTicket.isHeld());
  }

  private void work(Ticket ticket) throws InterruptedException {
    workTicket = ticket;
    new Thread(this::echo).start();
    switch (caller) {
      case WORK -> System.exit(3);
      case WORK_WITH_CHILD -> {
        startChild();
        System.exit(3);
      }
      case STOPPED_WORK -> {
        try {
          System.out.println("working");
          new CountDownLatch(1).await();
        } finally {
          System.exit(3);
        }
      }
      case NOBODY -> {
        System.out.println("working");
        inputEnded.awaitUninterruptibly();
      }
      default -> {
        new Thread(() -> System.exit(3)).start();
        inputEnded.awaitUninterruptibly();
      }
    }
  }

  /** Returns once the child has a child of its own. */
  private static void startChild() {
    try {
      new ProcessBuilder("sh", "-c", "sleep 120 & echo; wait").start().getInputStream().read();
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  private void echo() {
    try {
      System.in.transferTo(System.out);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    } finally {
      inputEnded.set();
    }
  }
}

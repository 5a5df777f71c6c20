package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.SocketException;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

/** What only Java's candidates meet. The conformance kit has the rest (§11). */
class CandidateTest extends Rig {
  private static final Options LONG_LEASE = Options.defaults().lease(Duration.ofSeconds(250));

  private final BlockingQueue<Ticket> steps = new LinkedBlockingQueue<>();

  @Test
  void onLostEndsWorkThatIgnoresTheInterruptOfAStop() throws Exception {
    var failure = new CompletableFuture<IOException>();
    try (var listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      Candidate candidate = client.candidate("k", LONG_LEASE.onLost(() -> close(listener)), ticket -> {
        steps.add(ticket);
        try {
          listener.accept();
        } catch (IOException e) {
          failure.complete(e);
        }
      });
      steps.take();
      candidate.close();
    }
    assertInstanceOf(SocketException.class, failure.getNow(null));
    assertEquals(0, holders());
  }

  @Test
  void workMayCloseItsCandidate() throws Exception {
    var self = new CompletableFuture<Candidate>();
    self.complete(client.candidate("k", LONG_LEASE, ticket -> self.join().close()));
    self.join().await();
    assertEquals(0, holders());
  }

  @Test
  void interruptedCallerOfCloseStillWaitsForTheRelease() throws Exception {
    Candidate candidate = client.candidate("k", LONG_LEASE, steps::add);
    steps.take();
    Thread.currentThread().interrupt();
    candidate.close();
    assertTrue(Thread.interrupted());
    assertEquals(0, holders());
  }

  @Test
  void errorOfTheWorkDoesNotEndTheCandidate() throws Exception {
    try (Log log = new Log()) {
      Candidate candidate = client.candidate("asserts", LONG_LEASE, ticket -> {
        steps.add(ticket);
        throw new AssertionError();
      });
      assertTrue(steps.take().token() < steps.take().token());
      log.await("\"asserts\" has failed");
      candidate.close();
    }
  }

  private static void close(ServerSocket listener) {
    try {
      listener.close();
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}

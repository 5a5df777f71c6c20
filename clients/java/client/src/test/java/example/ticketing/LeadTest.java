package example.ticketing;

import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.SocketException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class LeadTest extends Rig {
  private final BlockingQueue<Ticket> terms = new LinkedBlockingQueue<>();

  @Test
  void workThatSeesTheLossFirstAndThrowsStandsAgain() throws Exception {
    try (Server strict = new Server("MAX_HOLD=2s")) {
      strict.client().lead("k", LONG.lease(ofSeconds(2)), ticket -> {
        terms.add(ticket);
        if (terms.size() == 1) {
          while (ticket.isHeld()) { // sooner than the client's next tick
            LockSupport.parkNanos(Clock.MILLISECOND);
          }
          throw new IllegalStateException("no longer leader");
        }
      });
    }
    assertTrue(terms.size() > 1);
  }

  @Test
  void workThatIgnoresItsInterruptIsLogged() throws Exception {
    try (Log log = new Log(); var listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      var task = new Task<>(() -> {
        client.lead("deaf", SHORT, ticket -> {
          terms.add(ticket);
          listener.accept();
        });
        return null;
      });
      other.release("deaf", terms.take().token());
      log.await("lost the lock on \"deaf\"");
      log.await("\"deaf\" still runs");
      listener.close();
      assertInstanceOf(SocketException.class, task.failure()); // the work fails in its second term
    }
  }

  @Test
  void errorThatEndsLeadIsLogged() {
    try (Log log = new Log(); var refused = TicketingClient.builder(server.address).secret("wrong").build()) {
      assertThrows(IOException.class, () -> client.lead("failing", LONG, ticket -> {
        throw new IOException("the database is down");
      }));
      assertEquals(1, log.count("\"failing\" has failed, and is no longer a candidate: .*database is down"));
      assertThrows(NotExecutedException.class, () -> refused.lead("refused", LONG, terms::add));
      assertEquals(1, log.count("\"refused\" has failed, and is no longer a candidate: .*secret"));
      Thread.currentThread().interrupt();
      assertThrows(InterruptedException.class, () -> client.lead("resigned", LONG, terms::add));
      client.close();
      assertThrows(NotExecutedException.class, () -> client.lead("resigned", LONG, terms::add));
      assertEquals(0, log.count("\"resigned\""));
    }
  }

  @Test
  void candidateWarnsOncePerOutage() throws Exception {
    // No other test reuses a port of this address.
    try (Log log = new Log(); Server absent = new Server("MAX_HOLD=1h", "LISTEN_ADDR=127.0.0.47:0")) {
      String warning = "lead of \"lonely\" reaches no server.*" + absent.address + ": .*refused";
      TicketingClient lonely = absent.client();
      absent.kill();
      for (int outage = 1; outage <= 2; outage++) {
        long begun = Clock.now();
        var task = new Task<>(() -> {
          lonely.lead("lonely", LONG, ticket -> { });
          return null;
        });
        long expected = outage;
        Server.until(() -> log.count(warning) >= expected);
        assertTrue(Clock.now() - begun >= 5 * Clock.SECOND, "a failover would be reported");
        Thread.sleep(2000);
        absent.start();
        task.get();
        assertEquals(expected, log.count(warning));
        absent.kill();
      }
    }
  }

  @Test
  void workHoldsTheKeyOnItsOwnThread() {
    assertSays("already holds",
        assertThrows(NotExecutedException.class, () -> client.lead("k", LONG, ticket -> client.hold("k"))));
  }
}

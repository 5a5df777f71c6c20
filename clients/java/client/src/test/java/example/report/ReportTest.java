// The example of the README.
package example.report;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import example.ticketing.Options;
import example.ticketing.ReleaseException;
import example.ticketing.TicketingClient;
import example.ticketing.WaitTimeoutException;
import example.ticketing.Work;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class ReportTest {
  Process server;
  TicketingClient client;
  int pages;

  @BeforeEach
  void start() throws IOException {
    server = new ProcessBuilder("ticketing", "serve", "--throwaway").redirectError(Redirect.INHERIT).start();
    // The line of JSON has the client address first.
    client = TicketingClient.create(server.inputReader().readLine().split("\"")[3]);
  }

  @AfterEach
  void stop() throws IOException {
    client.close();
    server.getOutputStream().close();
  }

  // The code under test.
  void report(Duration lease, Work<RuntimeException> writePage) throws InterruptedException {
    client.hold("report", Options.defaults().waitUpTo(Duration.ZERO).lease(lease), ticket -> {
      for (int page = 0; page < 3 && ticket.isHeld(); page++) {
        writePage.run(ticket);
      }
    });
  }

  @Test
  void freeKey() throws InterruptedException {
    report(Duration.ofSeconds(30), ticket -> pages++);
    assertEquals(3, pages);
  }

  @Test
  void busyKey() throws InterruptedException {
    client.acquire("report", Duration.ZERO); // inside a hold, the report would fail as nested
    assertThrows(WaitTimeoutException.class, () -> report(Duration.ofSeconds(30), ticket -> pages++));
    assertEquals(0, pages);
  }

  @Test
  void lostLock() {
    assertThrows(ReleaseException.class, () -> report(Duration.ofSeconds(3), ticket -> {
      pages++;
      client.release("report", ticket.token()); // ticket.release() would be no loss
      while (ticket.isHeld()) { // the next renewal notices, within a third of the lease
        Thread.sleep(10);
      }
    }));
    assertEquals(1, pages);
  }
}

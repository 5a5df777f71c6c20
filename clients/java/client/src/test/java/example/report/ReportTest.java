// The example of the README.
package example.report;

import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class ReportTest {
  Process server;
  TicketingClient client;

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

  @Test
  void report() throws InterruptedException {
    try (Ticket ticket = client.hold("report")) {
      assertTrue(ticket.isHeld());
    }
  }
}

package example.ticketing;

import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Field;
import org.junit.jupiter.api.AfterEach;

/** A server with two clients for each test. */
abstract class Rig {
  /** No test outlasts this lease, so a key that becomes free was released. */
  static final Options LONG = Options.defaults().lease(ofSeconds(250)).waitUpTo(ofSeconds(200));
  static final Options SHORT = LONG.lease(ofSeconds(6));

  final Server server = new Server("MAX_HOLD=1h");
  final TicketingClient client = server.client();
  final TicketingClient other = server.client();

  @AfterEach
  void stop() {
    server.close();
  }

  void awaitWaiters(int count) {
    Server.until(() -> other.inspect("k").waiters() == count);
  }

  int holders() {
    return other.inspect("k").holders();
  }

  static void awaitRenewal(Ticket ticket) {
    long before = ticket.lease.expires();
    Server.until(() -> ticket.lease.expires() > before);
  }

  static Engine engineOf(TicketingClient client) throws ReflectiveOperationException {
    Field engine = TicketingClient.class.getDeclaredField("engine");
    engine.setAccessible(true);
    return (Engine) engine.get(client);
  }

  static void assertSays(String text, Throwable failure) {
    assertTrue(failure.getMessage().contains(text), failure.toString());
  }
}

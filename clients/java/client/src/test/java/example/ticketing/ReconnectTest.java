package example.ticketing;

import static example.ticketing.Rig.assertSays;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ZERO;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;

/** What a new connection asks for: the secret from a supplier, the address, and the extensions. */
class ReconnectTest {
  @Test
  void supplierMayCallTheClient() throws Exception {
    var self = new AtomicReference<TicketingClient>();
    Supplier<String> supplier = () -> self.get() == null ? "old" : "new" + self.get().getLock("k").tryLock();
    try (var server = new Server("AUTH_SECRET=old");
        var client = TicketingClient.builder(server.address).secretFrom(supplier).build()) {
      self.set(client);
      client.acquire("other", ZERO, Rig.LONG).close();
    }
  }

  @Test
  void serverWithoutBothLevelsIsRefused() throws Exception {
    byte[] accepted = Wire.request('H', 3600, "1");
    for (byte[] firstAnswer : List.of(Wire.request('N', Wire.HELLO, "k"), accepted)) {
      try (var listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
          var client = TicketingClient.create("127.0.0.1:" + listener.getLocalPort())) {
        var refusal = CompletableFuture.supplyAsync(
            () -> assertThrows(NotExecutedException.class, () -> client.acquire("k", ZERO, Rig.LONG)));
        try (Socket peer = listener.accept()) {
          peer.getOutputStream().write("none 12345678\n".getBytes(UTF_8));
          peer.getOutputStream().write(firstAnswer);
          peer.getOutputStream().write(Wire.request('N', Wire.SECOND_HELLO, "k"));
          assertSays("the server lacks the protocol extensions", refusal.join());
        }
      }
    }
  }

  @Test
  void supplierMustWorkAtFirst() {
    var builder = TicketingClient.builder("127.0.0.1:1");
    assertThrows(IllegalArgumentException.class, builder.secretFrom(() -> null)::build);
    assertThrows(IllegalArgumentException.class, builder.secretFrom(() -> "")::build);
  }

  @Test
  void failingOrBlockedSupplierWarnsOnce() {
    var next = new AtomicReference<Supplier<String>>(() -> "old");
    Secrets secrets = Secrets.from(() -> next.get().get());
    List<String> warnings = new ArrayList<>();
    var late = new CompletableFuture<String>();
    var calls = new AtomicInteger();
    Supplier<String> failing = () -> {
      throw new AssertionError("sealed");
    };
    Supplier<String> blocked = () -> calls.incrementAndGet() > 1 ? null : late.join();
    for (Supplier<String> broken : List.of(failing, () -> null, blocked, blocked)) {
      next.set(broken);
      secrets.refresh(warnings::add);
      assertEquals("old", new String(secrets.pick()));
    }
    late.complete("new");
    Server.until(() -> {
      secrets.refresh(warnings::add);
      return new String(secrets.pick()).equals("new");
    });
    assertEquals(1, warnings.size(), warnings.toString());
  }

  @Test
  void onlyNoSuchHostDiscardsThePreviousAnswer() throws Exception {
    InetAddress[] found = {InetAddress.getLoopbackAddress()};
    var next = new AtomicReference<Resolver.Lookup>(host -> found);
    var resolver = new Resolver(new Threads(), host -> next.get().find(host));
    var silence = new CompletableFuture<InetAddress[]>();
    for (var lookup : List.of(next.get(), failing("h: Temporary failure in name resolution"), failing("h"),
        host -> silence.join())) {
      next.set(lookup);
      assertArrayEquals(found, resolver.resolve("h", 60_000, false));
    }
    silence.complete(found);
    next.set(failing("h: Name or service not known"));
    Server.until(() -> {
      try {
        return resolver.resolve("h", 60_000, false) == null;
      } catch (IOException expected) {
        return true;
      }
    });
    next.set(failing("h"));
    assertSays("DNS", assertThrows(IOException.class, () -> resolver.resolve("h", 60_000, false)));
  }

  @Test
  void attemptStartsAfterTheFailedAddressOfItsFamily() throws Exception {
    InetAddress one = InetAddress.getByName("127.0.0.1");
    InetAddress two = InetAddress.getByName("127.0.0.2");
    InetAddress six = InetAddress.getByName("::1");
    assertEquals(List.of(one, two), Resolver.startAfter(new InetAddress[] {one, two}, null));
    assertEquals(List.of(two, one), Resolver.startAfter(new InetAddress[] {one, two}, one));
    assertEquals(List.of(one, six), Resolver.startAfter(new InetAddress[] {one, six}, one));
    assertEquals(List.of(six, two, one), Resolver.startAfter(new InetAddress[] {six, one, two}, one));
  }

  private static Resolver.Lookup failing(String message) {
    return host -> {
      throw new UnknownHostException(message);
    };
  }
}

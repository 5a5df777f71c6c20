package example.ticketing;

import static example.ticketing.Clock.SECOND;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Faults at exact moments. While a test has the engine's lock, the client handles no reply and no deadline. */
class MomentsTest extends Rig {
  private final Engine engine = engineFor(server);

  @AfterEach
  void closeEngine() {
    engine.close();
  }

  /** A snapshot of a process whose client is unused must contain no id, or all its copies would share it. */
  @Test
  void idIsDrawnAtTheFirstConnection() throws Exception {
    assertFalse(engine.identity.hasId());
    Wait.toHold(engine, "k", LONG).run().close();
    assertTrue(engine.identity.hasId());
    assertArrayEquals(engine.identity.hello(""), engine.identity.hello(""));
  }

  @Test
  void clonesOfAMachineGetDifferentIdsFromTheSameRandomBytes() throws Exception {
    String first = Identity.newId(() -> 7);
    Thread.sleep(1);
    assertNotEquals(first, Identity.newId(() -> 7));
  }

  @Test
  void queuedRenewalEndsWithItsLease() throws Exception {
    Lease lease = Wait.toHold(engine, "k", LONG).run().lease;
    long now = Clock.now();
    engine.submit(Extension.until(lease, Wire.Mode.SET, now + 100 * SECOND, 100, now + 60 * SECOND)).await();
    engine.run(() -> {
      engine.session().close("outage", true);
      lease.tick(lease.expires() - SECOND);
      lease.enter(Lease.State.DOUBTFUL_RELEASE); // simulates a release that never reaches the server
    });
    Inspection found = Inspection.of(engine.submit(new Call('I', engine.nextOwner(), "k", now + 60 * SECOND)).await());
    assertTrue(found.left().toSeconds() <= 100, found.toString());
  }

  @Test
  void releaseOfALostLockDoesNotWaitForTheServer() throws Exception {
    Ticket ticket = Wait.toHold(engine, "k", LONG.onLost(() -> { })).run();
    engine.run(() -> {
      ticket.lease.lose("cut off");
      assertThrows(NotHeldException.class, ticket::release);
    });
    Server.until(() -> holders() == 0);
  }

  @Test
  void releasesThatErrorsInterruptShareOneBackgroundRelease() throws Exception {
    Lease lease = Wait.toHold(engine, "k", LONG).run().lease;
    long releases = engine.get(() -> {
      for (int i = 0; i < 3; i++) {
        lease.enter(Lease.State.RELEASING); // these two calls are what such a Ticket.release leaves
        lease.markHolderGone(Lease.State.DOUBTFUL_RELEASE);
        lease.refresh();
      }
      return engine.session().liveCalls().stream().filter(call -> call.background).count();
    });
    assertEquals(1, releases);
    Server.until(() -> holders() == 0);
  }

  @Test
  void unconfirmedReleaseIsLogged() throws Exception {
    Ticket ticket = Wait.toHold(engine, "unconfirmed", LONG).run();
    other.release("unconfirmed", ticket.token());
    try (Log log = new Log(); var mute = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
      var connection = new Connection("mute:1", (InetSocketAddress) mute.getLocalSocketAddress());
      var greeted = new Task<>(() -> connection.open(null, 60_000));
      try (var peer = mute.accept()) {
        peer.getOutputStream().write("none no_nonce\n".getBytes(UTF_8));
        greeted.get();
        engine.run(() -> engine.adopt(new Session(engine, connection))); // this session gets the first copy
        ticket.release();
      }
      assertFalse(ticket.releaseConfirmed());
      log.await("release \"unconfirmed\" is not confirmed");
    }
  }

  @Test
  void closedClientOpensNoConnectionToReleaseAGrant() {
    engine.close();
    engine.run(() -> {
      engine.compensate(7, "k", 0);
      assertFalse(engine.needsSession());
    });
  }

  @Test
  void connectionToASilentLeaderIsClosedForItsSuccessor() throws Exception {
    Ticket holder = other.hold("k", LONG);
    var waiter = new Task<>(() -> Wait.toHold(engine, "k", LONG).run());
    try (Server successor = new Server("MAX_HOLD=1h")) {
      whileWaiting(attempt -> {
        engine.adopt(new Session(engine, connect(successor)));
        awaitWaiters(0);
      });
      holder.release(); // a stall may send the waiter back
      assertTrue(waiter.get().isHeld());
    }
  }

  @Test
  void attemptWithoutAWaitDoesNotPassItsCancelAfterARedirect() throws Exception {
    try (Server former = new Server("MAX_HOLD=1h")) {
      for (boolean announced : List.of(false, true)) {
        Wait.toHold(engine, "connect", LONG).run().release();
        Connection connection = connect(former);
        Wait wait = Wait.toHold(engine, "k", LONG.waitUpTo(ZERO));
        Attempt next = engine.get(() -> {
          engine.submit(new Attempt(wait, engine.nextOwner()));
          Server.until(() -> holders() == 1);
          engine.session().close("the grant is lost", true);
          engine.adopt(new Session(engine, connection)); // this session gets the cancel
          Session redirected = engine.session();
          if (announced) {
            engine.retire(redirected); // simulates a leader hint (L)
          }
          Attempt attempt = engine.submit(new Attempt(wait, engine.nextOwner()));
          redirected.close("redirected", false); // simulates a redirect (M)
          return attempt;
        });
        assertEquals('A', next.await().op(), "announced: " + announced);
        other.release("k", next.reply.token());
      }
    }
  }

  @Test
  void jobNeedsAQuarterOfALeaseThatAnExtensionHasConfirmed() {
    for (int secondsLeft : List.of(62, 100)) {
      Attempt attempt = engine.submit(new Attempt(Wait.toHold(engine, "k" + secondsLeft, LONG), engine.nextOwner()));
      assertEquals('A', attempt.await().op());
      Lease lease = new Lease(engine, attempt);
      engine.run(() -> {
        lease.confirm(Clock.now() + secondsLeft * SECOND); // simulates a stall of the process
        assertEquals(secondsLeft == 100, lease.deliver());
      });
    }
  }

  @Test
  void interruptRightBehindTheGrantReleasesIt() throws Exception {
    for (Options options : List.of(LONG, LONG.lease(ofSeconds(30)))) { // only the first has a shortened first lease
      Ticket holder = other.hold("k", LONG);
      var waiter = new Task<>(() -> Wait.toHold(engine, "k", options).run());
      whileWaiting(attempt -> attempt.done.onSet(waiter.thread::interrupt));
      holder.release();
      assertInstanceOf(InterruptedException.class, waiter.failure());
      other.hold("k", LONG.waitUpTo(ofSeconds(20))).close(); // sooner than the lease expires
    }
  }

  @Test
  void closeWaitsForAGrantThatItsCallerHasNotSeenYet() throws Exception {
    Ticket holder = other.hold("k", LONG);
    var waiter = new Task<>(() -> Wait.toHold(engine, "k", LONG).run());
    var took = new CompletableFuture<Long>();
    whileWaiting(attempt -> attempt.done.onSet(() -> engine.run(() -> {
      long begun = System.nanoTime();
      engine.close();
      took.complete(System.nanoTime() - begun);
    })));
    holder.release();
    assertTrue(took.get() >= 900 * Clock.MILLISECOND, "the caller has had no time to release");
    assertSays("closed", waiter.failure());
  }

  private static Engine engineFor(Server server) {
    return new Engine(new Settings(List.of(server.address), Secrets.of(null), null, null));
  }

  /** Acts under the engine's lock, once an attempt is queued at the server. */
  private Attempt whileWaiting(Consumer<Attempt> action) {
    var found = new AtomicReference<Attempt>();
    Server.until(() -> engine.get(() -> {
      Session session = engine.session();
      if (session == null || session.liveCalls().isEmpty() || !(session.liveCalls().get(0) instanceof Attempt first)) {
        return false;
      }
      try (var observer = TicketingClient.create(session.connection.address)) {
        Server.until(() -> observer.inspect("k").waiters() == 1);
      }
      action.accept(first);
      found.set(first);
      return true;
    }));
    return found.get();
  }

  private Connection connect(Server to) {
    var named = Settings.parseAddress(to.address);
    var connection = new Connection(to.address, new InetSocketAddress(named.getHostString(), named.getPort()));
    try {
      connection.open(null, 60_000);
      connection.negotiate(engine.identity.hello(""), 0);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    return connection;
  }
}

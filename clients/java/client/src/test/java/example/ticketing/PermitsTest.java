package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Several permits on a real server, and what only Java has. The conformance kit tests the rest. */
class PermitsTest extends Rig {
  @Test
  void aLockGetsTheSlotsThatAreFree() throws Exception {
    try (Ticket ticket = other.hold("k", LONG.permits(5).slots(8))) {
      assertFalse(client.getLock("k", LONG.slots(8).permits(4)).tryLock());
      FencedLock lock = client.getLock("k", LONG.slots(8).permits(3));
      lock.lock();
      lock.lock();
      assertEquals(IntStream.range(0, 8).filter(slot -> !ticket.slots().contains(slot)).boxed().toList(), lock.slots());
      assertSays("several slots", assertThrows(IllegalStateException.class, lock::slot));
      lock.unlock();
      assertEquals(8, holders());
      lock.unlock();
    }
    assertEquals(0, holders());
  }

  @Test
  void reenteringGivesNoPermitThatWasNotGranted() {
    for (Options semaphore : List.of(LONG.limit(4), LONG.slots(4))) {
      FencedLock one = client.getLock("k", semaphore);
      one.lock();
      assertThrows(NotExecutedException.class, client.getLock("k", semaphore.permits(2))::lock);
      one.unlock();
    }
    assertEquals(0, holders());
  }

  @Test
  void getLockRefusesPermitsThatCannotBeGranted() {
    for (Options options : List.of(LONG, LONG.shared(), LONG.limit(2), LONG.slots(65))) {
      Options three = options.permits(3);
      assertSays("permits", assertThrows(IllegalArgumentException.class, () -> client.getLock("k", three)));
    }
  }
}

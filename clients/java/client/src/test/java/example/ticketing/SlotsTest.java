package example.ticketing;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

/** Slots on a real server, and what only Java has. The conformance kit tests the rest. */
class SlotsTest extends Rig {
  @Test
  void aLockGetsTheOnlyFreeSlot() throws Exception {
    Map<Integer, Ticket> tickets = new HashMap<>();
    for (int i = 0; i < 3; i++) {
      Ticket ticket = other.hold("k", LONG.slots(3));
      tickets.put(ticket.slot(), ticket);
    }
    assertEquals(Set.of(0, 1, 2), tickets.keySet());
    FencedLock lock = client.getLock("k", LONG.slots(3));
    assertFalse(lock.tryLock());
    assertThrows(IllegalMonitorStateException.class, lock::slot);
    for (int slot : List.of(1, 1, 0, 2)) {
      tickets.get(slot).close();
      lock.lock();
      lock.lock();
      assertEquals(slot, lock.slot());
      lock.unlock();
      lock.unlock();
      tickets.put(slot, other.hold("k", LONG.slots(3)));
    }
    tickets.values().forEach(Ticket::close);
  }

  @Test
  void reenteringGivesNoSlotThatWasNotGranted() {
    FencedLock pool = client.getLock("k", LONG.slots(2));
    for (Options held : List.of(LONG, LONG.limit(2), LONG.slots(3))) {
      FencedLock lock = client.getLock("k", held);
      lock.lock();
      assertThrows(NotExecutedException.class, pool::lock);
      assertThrows(IllegalMonitorStateException.class, pool::slot);
      lock.unlock();
    }
    assertEquals(0, holders());
  }

  @Test
  void oneSlotIsAPlainLock() {
    FencedLock plain = client.getLock("k", LONG);
    FencedLock single = client.getLock("k", LONG.slots(1));
    plain.lock();
    single.lock();
    assertEquals(0, single.slot());
    assertSays("without Options.slots", assertThrows(IllegalStateException.class, plain::slot));
    single.unlock();
    plain.unlock();
  }

  @Test
  void slotsExcludeALimitAndSharedInEitherOrder() {
    assertThrows(IllegalArgumentException.class, () -> LONG.slots(1).limit(1));
    assertThrows(IllegalArgumentException.class, () -> LONG.limit(1).slots(1));
    assertThrows(IllegalArgumentException.class, () -> LONG.slots(2).shared());
    assertThrows(IllegalArgumentException.class, () -> LONG.shared().slots(2));
    assertEquals(3, LONG.slots(2).slots(3).limit);
  }

  @Test
  void slotsWithAKeepTimeAreARateLimit() throws Exception {
    Options rate = LONG.slots(1).keep(ofSeconds(100)); // shorter than the wait
    client.hold("k", rate).close();
    assertThrows(WaitTimeoutException.class, () -> other.hold("k", rate.waitUpTo(ZERO)));
  }

  @Test
  void theTokenIsUnsigned() {
    assertEquals(5, LONG.slots(10).slotOf(Long.parseUnsignedLong("18446744073709551615"), 0, "k"));
  }

  @Test
  void theFirstHellosReplyHasARevision() {
    for (int revision : List.of(1, 2, 10)) {
      assertEquals(revision, Wire.parseRevision("1+" + revision));
    }
    for (String welcome : List.of("1", "1+", "1+0", "1+x", "2=a+1")) {
      assertEquals(0, Wire.parseRevision(welcome), welcome);
    }
  }
}

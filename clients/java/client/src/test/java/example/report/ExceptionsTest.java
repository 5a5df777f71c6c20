package example.report;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import example.ticketing.BusyException;
import example.ticketing.DeniedException;
import example.ticketing.IndeterminateException;
import example.ticketing.NotExecutedException;
import example.ticketing.NotHeldException;
import example.ticketing.ReleaseException;
import example.ticketing.TicketingException;
import example.ticketing.UnavailableException;
import example.ticketing.UnsupportedException;
import example.ticketing.WaitTimeoutException;
import java.util.List;
import org.junit.jupiter.api.Test;

/** A program's mocks, which are outside the client's package, can create every exception that the client throws. */
class ExceptionsTest {
  @Test
  void constructorsArePublic() {
    List<TicketingException> all = List.of(new BusyException("why"), new DeniedException("why"),
        new IndeterminateException("why"), new NotExecutedException("why"), new NotHeldException("why"),
        new UnavailableException("why"), new UnsupportedException("why"), new WaitTimeoutException("why"));
    for (TicketingException each : all) {
      assertEquals("why", each.getMessage());
      assertSame(each, new ReleaseException(each).getCause());
    }
  }
}

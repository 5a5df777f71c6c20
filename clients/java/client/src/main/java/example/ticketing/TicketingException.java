package example.ticketing;

/** A failed call: not granted, not executed, indeterminate, or a {@link ReleaseException}. */
public abstract class TicketingException extends RuntimeException {
  private static final long serialVersionUID = 1;

  TicketingException(String message) {
    super(message);
  }
}

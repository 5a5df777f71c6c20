package example.ticketing;

/** A failed call: not granted, not executed, or indeterminate. */
public abstract class TicketingException extends RuntimeException {
  private static final long serialVersionUID = 1;

  TicketingException(String message) {
    super(message);
  }
}

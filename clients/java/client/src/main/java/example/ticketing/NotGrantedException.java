package example.ticketing;

/** The server said no. */
public abstract class NotGrantedException extends TicketingException {
  private static final long serialVersionUID = 1;

  NotGrantedException(String message) {
    super(message);
  }
}

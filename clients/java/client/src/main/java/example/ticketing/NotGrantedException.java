package example.ticketing;

/** The server's definite negative answer: a timeout, a reached limit, or a lock that is not held. */
public abstract class NotGrantedException extends TicketingException {
  private static final long serialVersionUID = 1;

  NotGrantedException(String message) {
    super(message);
  }
}

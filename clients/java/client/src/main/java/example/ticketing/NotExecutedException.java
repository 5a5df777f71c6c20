package example.ticketing;

/** The request certainly had no effect. */
public class NotExecutedException extends TicketingException {
  private static final long serialVersionUID = 1;

  NotExecutedException(String message) {
    super(message);
  }
}

package example.ticketing;

/** The request certainly had no effect. */
public class NotExecutedException extends TicketingException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public NotExecutedException(String message) {
    super(message);
  }
}

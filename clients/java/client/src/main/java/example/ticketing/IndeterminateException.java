package example.ticketing;

/** The request may have been executed. The client cancels a lost grant, or else its lease expires. */
public final class IndeterminateException extends TicketingException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public IndeterminateException(String message) {
    super(message);
  }
}

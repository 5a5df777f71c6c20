package example.ticketing;

/**
 * The base class of failed calls: {@link NotGrantedException}, {@link NotExecutedException}, {@link
 * IndeterminateException} or {@link ReleaseException}.
 */
public abstract class TicketingException extends RuntimeException {
  private static final long serialVersionUID = 1;

  TicketingException(String message) {
    super(message);
  }
}

package example.ticketing;

/**
 * The work has run, but closing its ticket failed. The cause is a {@link NotHeldException} if the lock was lost.
 * It is of none of the three error classes, because those tell a caller to try the work again.
 */
public final class ReleaseException extends TicketingException {
  private static final long serialVersionUID = 1;

  ReleaseException(TicketingException cause) {
    super("the work has run; " + cause.getMessage());
    initCause(cause);
  }
}

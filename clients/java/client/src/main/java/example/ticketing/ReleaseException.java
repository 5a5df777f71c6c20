package example.ticketing;

/**
 * The work has run, but closing its ticket failed. The cause is a {@link NotHeldException} if the lock was lost. This
 * class is separate from not granted, not executed and indeterminate, because callers retry the work on those.
 */
public final class ReleaseException extends TicketingException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public ReleaseException(TicketingException cause) {
    super("the work has run; " + cause.getMessage());
    initCause(cause);
  }
}

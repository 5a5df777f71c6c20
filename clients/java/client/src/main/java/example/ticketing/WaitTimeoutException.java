package example.ticketing;

/** The key was held for the whole wait. */
public final class WaitTimeoutException extends NotGrantedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public WaitTimeoutException(String message) {
    super(message);
  }
}

package example.ticketing;

/** The server has reached a limit or a quota. The key may be free. */
public final class BusyException extends NotGrantedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public BusyException(String message) {
    super(message);
  }
}

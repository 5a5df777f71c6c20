package example.ticketing;

/** The key was held for the whole wait. */
public final class WaitTimeoutException extends NotGrantedException {
  private static final long serialVersionUID = 1;

  /** Whether the server knows that the key's holder has disconnected. */
  final boolean holderDisconnected;

  /** Creates the exception, for example for a mock to throw. */
  public WaitTimeoutException(String message) {
    this(message, false);
  }

  WaitTimeoutException(String message, boolean holderDisconnected) {
    super(message);
    this.holderDisconnected = holderDisconnected;
  }
}

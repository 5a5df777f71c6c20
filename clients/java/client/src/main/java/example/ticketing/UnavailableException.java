package example.ticketing;

/** No server could decide the request in time. A retry may succeed. */
public final class UnavailableException extends NotExecutedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public UnavailableException(String message) {
    super(message);
  }
}

package example.ticketing;

/** The user of this secret may not use the key. */
public final class DeniedException extends NotExecutedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception, for example for a mock to throw. */
  public DeniedException(String message) {
    super(message);
  }
}

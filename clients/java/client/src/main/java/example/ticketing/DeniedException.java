package example.ticketing;

/** The user of this secret may not use the key. */
public final class DeniedException extends NotExecutedException {
  private static final long serialVersionUID = 1;

  DeniedException(String message) {
    super(message);
  }
}

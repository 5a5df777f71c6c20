package example.ticketing;

/**
 * Code that runs under a lock. It must not leave anything running when it returns.
 *
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Work<E extends Exception> {
  /** Does the work. The client releases or keeps the key afterwards; a candidate holds it between its calls. */
  void run(Ticket ticket) throws E, InterruptedException;
}

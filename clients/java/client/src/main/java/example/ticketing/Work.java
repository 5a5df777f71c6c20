package example.ticketing;

/**
 * Code that runs under a lock. It must not leave anything running when it returns.
 *
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Work<E extends Exception> {
  /** Does the work. The client releases the ticket afterwards. */
  void run(Ticket ticket) throws E, InterruptedException;
}

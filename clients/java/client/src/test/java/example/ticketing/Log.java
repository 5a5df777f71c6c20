package example.ticketing;

import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.StreamHandler;

/** The warnings of all clients in this JVM, so a test looks for a key or an address of its own. */
public final class Log extends StreamHandler implements AutoCloseable {
  private final Logger logger = Logger.getLogger("example.ticketing");
  private final Queue<String> messages = new ConcurrentLinkedQueue<>();

  public Log() {
    logger.addHandler(this);
  }

  @Override
  public void publish(LogRecord record) {
    messages.add(record.getMessage());
  }

  /** Waits for a message that matches. */
  public void await(String regex) {
    Server.until(() -> count(regex) > 0);
  }

  List<String> messages() {
    return List.copyOf(messages);
  }

  long count(String regex) {
    return messages.stream().filter(message -> message.matches(".*" + regex + ".*")).count();
  }

  @Override
  public void close() {
    logger.removeHandler(this);
  }
}

package example.ticketing;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;

/** Looks up names on threads of its own (§4.2). A slow look-up outlives its connection, and serves a later one. */
final class Resolver {
  private static final int STALE_AFTER_MILLIS = 250;
  private static final Pattern LITERAL = Pattern.compile("[0-9.]+|.*:.*");
  /**
   * The JVM reports every failure as an UnknownHostException. These are the texts of glibc, musl, macOS and Windows for
   * "no such host". A failure from the JVM's cache has no text, and repeats one that has had its effect.
   */
  private static final Pattern NO_SUCH_HOST =
      Pattern.compile("not known|No address associated|does not resolve|no usable address|No such host|in hosts file");

  private final Threads threads;
  private final Lookup lookup;
  private final Map<String, FutureTask<InetAddress[]>> latest = new ConcurrentHashMap<>();
  private final Map<String, InetAddress[]> previous = new ConcurrentHashMap<>();

  interface Lookup {
    InetAddress[] find(String host) throws UnknownHostException;
  }

  Resolver(Threads threads, Lookup lookup) {
    this.threads = threads;
    this.lookup = lookup;
  }

  /** Whether the address of this host can change. */
  static boolean isName(String host) {
    return !LITERAL.matcher(host).matches() && !host.equals("localhost");
  }

  InetAddress[] resolve(String host, int timeoutMillis) throws IOException {
    if (!isName(host)) {
      return lookup.find(host);
    }
    FutureTask<InetAddress[]> task = latest.get(host);
    if (task == null || task.isDone()) {
      task = new FutureTask<>(() -> ask(host));
      threads.createOwn("dns", task).start();
      latest.put(host, task);
    }
    IOException failure;
    try {
      return task.get(previous.containsKey(host) ? STALE_AFTER_MILLIS : timeoutMillis, TimeUnit.MILLISECONDS);
    } catch (InterruptedException closing) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException(Engine.CLOSED);
    } catch (ExecutionException e) {
      failure = new IOException(e.getCause().getMessage() + "; the DNS look-up failed", e.getCause());
    } catch (TimeoutException e) {
      failure = new IOException("the DNS look-up has not finished in time");
    }
    InetAddress[] found = previous.get(host);
    if (found == null) {
      throw failure;
    }
    return found;
  }

  private InetAddress[] ask(String host) throws UnknownHostException {
    try {
      InetAddress[] found = lookup.find(host);
      previous.put(host, found);
      return found;
    } catch (UnknownHostException e) {
      if (NO_SUCH_HOST.matcher(String.valueOf(e.getMessage())).find()) {
        previous.remove(host); // the host is gone, and another may have its address
      }
      throw e;
    }
  }
}

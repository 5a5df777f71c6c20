package example.ticketing;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;

/**
 * Resolves host names on background threads, and falls back to the previous answer if DNS is slow or fails (§4.2). A
 * look-up that outlasts its caller's timeout keeps running, and serves a later connection.
 */
final class Resolver {
  private static final int LOOKUP_TIMEOUT_MILLIS = 250; // applies only if a previous answer can be used
  private static final Pattern LITERAL = Pattern.compile("[0-9.]+|.*:.*");
  /**
   * The JVM reports every failure as an UnknownHostException. These are the texts of glibc, musl, macOS and Windows
   * for "no such host". A failure from the JVM's cache has no text, but the original one was already recorded.
   */
  private static final Pattern NO_SUCH_HOST =
      Pattern.compile("not known|No address associated|does not resolve|no usable address|No such host|in hosts file");

  private final Threads threads;
  private final Lookup lookup;
  private final Map<String, FutureTask<InetAddress[]>> lookups = new ConcurrentHashMap<>();
  private final Map<String, InetAddress[]> previous = new ConcurrentHashMap<>();
  /** By host: the error message, if a look-up has said "no such host" since the previous answer. */
  private final Map<String, String> noSuchHost = new ConcurrentHashMap<>();

  /** "No such host" for a host that had addresses before. Another server may have them by now. */
  static final class UnknownHost extends IOException {
    private static final long serialVersionUID = 1;
    final InetAddress[] previous;

    UnknownHost(String message, InetAddress[] previous) {
      super(message + "; the DNS look-up failed");
      this.previous = previous;
    }
  }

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

  /**
   * Rotates the addresses so that the failed one, which may be null, comes last. The first address family stays in
   * front, because the other one may be unreachable.
   */
  static List<InetAddress> startAfter(InetAddress[] found, InetAddress failed) {
    List<InetAddress> order = new ArrayList<>(List.of(found));
    if (order.contains(failed)) {
      Collections.rotate(order, -1 - order.indexOf(failed));
      order.sort(Comparator.comparing(each -> each.getClass() != found[0].getClass()));
    }
    return order;
  }

  /**
   * After "no such host", the previous answer comes only in an UnknownHost. With mayUsePrevious the caller will use it,
   * so the wait for a slow look-up stays short.
   */
  InetAddress[] resolve(String host, int timeoutMillis, boolean mayUsePrevious) throws IOException {
    if (!isName(host)) {
      return lookup.find(host);
    }
    FutureTask<InetAddress[]> task = lookups.get(host);
    if (task == null || task.isDone()) {
      task = new FutureTask<>(() -> lookUpAndRemember(host));
      threads.startInternal(Threads.create("dns", task));
      lookups.put(host, task);
    }
    boolean hasPrevious = previous.containsKey(host) && (mayUsePrevious || !noSuchHost.containsKey(host));
    IOException failure;
    try {
      return task.get(hasPrevious ? LOOKUP_TIMEOUT_MILLIS : timeoutMillis, TimeUnit.MILLISECONDS);
    } catch (InterruptedException closing) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException(Engine.CLOSED);
    } catch (ExecutionException e) {
      failure = new IOException(e.getCause().getMessage() + "; the DNS look-up failed", e.getCause());
    } catch (TimeoutException e) {
      failure = new IOException("the DNS look-up has not finished in time");
    }
    String why = noSuchHost.get(host); // read first, or a concurrent success could make old addresses look valid
    InetAddress[] found = previous.get(host);
    if (found == null) {
      throw failure;
    }
    if (why != null) {
      throw new UnknownHost(why, found);
    }
    return found;
  }

  private InetAddress[] lookUpAndRemember(String host) throws UnknownHostException {
    try {
      InetAddress[] found = lookup.find(host);
      previous.put(host, found);
      noSuchHost.remove(host);
      return found;
    } catch (UnknownHostException e) {
      if (NO_SUCH_HOST.matcher(String.valueOf(e.getMessage())).find()) {
        noSuchHost.put(host, e.getMessage());
      }
      throw e;
    }
  }
}

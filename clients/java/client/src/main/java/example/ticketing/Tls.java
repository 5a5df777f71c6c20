package example.ticketing;

import java.net.InetSocketAddress;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/**
 * Chooses the TLS context of each connection, so that the client's certificate can be renewed (§4.4). A server that
 * refuses the latest context gets the last accepted one, and then both in turn. That is tracked for each server:
 * with two addresses and one switch, each would always get the same. Only the connector's thread uses this class.
 */
final class Tls {
  private final Source<SSLContext> source; // null if the context never changes
  private final Set<InetSocketAddress> refusedLatest = new HashSet<>();
  private SSLContext latest;
  private SSLContext accepted; // the first context, until a server has accepted another
  private SSLContext fallback; // what was accepted before latest was read: one node may accept what the next refuses

  /** The function reread returns the same context for as long as the certificate is unchanged. It may be null. */
  Tls(SSLContext first, Callable<SSLContext> reread) {
    latest = first;
    accepted = first;
    fallback = first;
    source = reread == null ? null : new Source<>("certificate", reread, this::store);
  }

  void refresh(Consumer<String> warn) {
    if (source != null) {
      source.refresh(() -> !refusedLatest.isEmpty(), warn);
    }
  }

  SSLContext pick(InetSocketAddress server) {
    return refusedLatest.contains(server) ? fallback : latest;
  }

  void handleAccepted(InetSocketAddress server, Consumer<String> warn) {
    accepted = pick(server);
    refusedLatest.clear();
    if (accepted != latest) {
      warn.accept("the server refuses the new client certificate; using the last accepted one");
    }
  }

  void handleRefused(InetSocketAddress server) {
    if (pick(server) == latest) {
      refusedLatest.add(server);
    } else {
      refusedLatest.remove(server);
    }
  }

  private void store(SSLContext found) {
    if (found != latest) {
      latest = found;
      fallback = accepted;
      refusedLatest.clear();
    }
  }
}

package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;

/**
 * Decides when a TLS handshake gets the long timeout (§4.3). Guarded by the engine's lock.
 *
 * <p>All clients of a lost leader reconnect at once, and the other nodes need seconds for the handshakes. A client
 * that gives up on a busy node adds to the load, but one that waits for a frozen node loses time. So for 30 s after a
 * loss, the lost server and the first slow node get the usual timeout, in case they are frozen. Any further node, or
 * a redirect's target, is presumed busy and gets HANDSHAKE_MILLIS.
 */
final class ReconnectStorm {
  static final int HANDSHAKE_MILLIS = 10_000;
  private static final long DURATION = 30 * SECOND;

  private InetSocketAddress lostServer;
  private long lostAt;
  /** The first other server that has timed out since the last session began, or null. */
  private InetSocketAddress slowServer;

  /** Records a closed or silent session. Silence during a storm is ignored, since that server may just be busy. */
  void handleServerLoss(InetSocketAddress server, boolean silent) {
    if (!silent || !inStorm()) {
      lostServer = server;
      lostAt = Clock.now();
    }
  }

  void handleFailure(InetSocketAddress server, IOException failure) {
    Throwable cause = failure.getCause() == null ? failure : failure.getCause(); // TLS may wrap it
    if (cause instanceof SocketTimeoutException && slowServer == null && !server.equals(lostServer)) {
      slowServer = server;
    }
  }

  void handleConnected() {
    slowServer = null;
  }

  /** Whether this server, if it is slow, is more likely busy than frozen. */
  boolean isBusy(InetSocketAddress server, boolean redirected) {
    return inStorm() && !server.equals(lostServer) && (redirected || slowServer != null && !server.equals(slowServer));
  }

  private boolean inStorm() {
    return lostServer != null && Clock.now() - lostAt < DURATION;
  }
}

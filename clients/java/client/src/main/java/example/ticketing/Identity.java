package example.ticketing;

import java.security.SecureRandom;
import java.util.HexFormat;

/**
 * The id and name in a client's hellos. The id is drawn for the first connection, because copies of a process that
 * were restored from one snapshot would otherwise share it, and cancel each other's attempts (§7.1).
 */
final class Identity {
  private final String clientName;
  /** Null until the first hello. */
  private String id;

  Identity(String clientName) {
    this.clientName = clientName;
  }

  /** An empty name means the client's. The first call may block, so it must not have the engine's lock. */
  synchronized byte[] hello(String name) {
    if (id == null) {
      byte[] bytes = new byte[16];
      new SecureRandom().nextBytes(bytes);
      id = HexFormat.of().formatHex(bytes);
    }
    return Wire.hello(id, name.isEmpty() ? clientName : name);
  }

  synchronized boolean hasId() {
    return id != null;
  }
}

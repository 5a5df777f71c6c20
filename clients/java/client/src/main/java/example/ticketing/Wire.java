package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.HexFormat;

/**
 * Encodes requests: an op byte, a fixed binary header, and text up to a newline. A hello asks for the protocol
 * extensions, and is a release request with a reserved token. An owner is the id of one acquire attempt, a limit is the
 * most holders that a key may have, and a lease is in seconds. See docs/reference/protocol-extensions.md.
 */
final class Wire {
  static final long HELLO = 0xff54434b45585431L;
  static final long SECOND_HELLO = 0xff54434b45585432L;
  static final int SHARED = 65535; // the limit that means a read lock
  static final int MAX_SLOTS = 1024;
  static final int MAX_LEASE_SECONDS = 250;
  static final int MAX_PLAIN_WAIT_SECONDS = 255; // for a plain acquire
  static final int MAX_WAIT_SECONDS = 86_400;
  // The flags of an acquire.
  static final int MIX_LIMITS = 1; // tolerates holders with other limits
  static final int WANTS_SLOT = 2;
  static final int JOB = 4; // the caller is a scheduled job
  static final int AGAIN = 8; // it asks again after a doubt
  // The flags of an extension, which are added to its mode.
  static final int HAS_SLOT = 4;
  static final int RENEWS_JOB = 8;

  private Wire() {}

  /** SET sets the expiry, KEEP also marks the work as done, and RENEW only lengthens. The ordinal is sent. */
  enum Mode { SET, KEEP, RENEW }

  /** The server's first line: a challenge, which digest answers. */
  record Greeting(boolean wantsSecret, String nonce) {
    static Greeting parse(String line) throws ProtocolException {
      if (!line.matches("(none|SHA-256) [A-Za-z0-9_-]{8}")) {
        throw new ProtocolException("unexpected greeting \"" + line.strip() + "\"");
      }
      return new Greeting(line.startsWith("SHA"), line.substring(line.indexOf(' ') + 1));
    }

    String digest(byte[] secret) {
      byte[] salt = nonce.getBytes(UTF_8);
      byte[] both = ByteBuffer.allocate(secret.length + salt.length).put(secret).put(salt).array();
      return Base64.getUrlEncoder().withoutPadding().encodeToString(sha256(both));
    }
  }

  static byte[] hello(String clientId, String name) {
    return request('R', HELLO, clientId + name.replace(' ', '\t'));
  }

  /** Returns the revision N from the text of the first hello's reply, "1+N", or 0 if that has none. */
  static int parseRevision(String welcome) {
    return welcome.matches("1\\+[0-9]{1,9}") ? Integer.parseInt(welcome.substring(2)) : 0;
  }

  /** Asks for level 2. The text is channel 0 and a generation (a connection count; see Session), 8 hex digits each. */
  static byte[] secondHello(int generation) {
    return request('R', SECOND_HELLO, HexFormat.of().toHexDigits(Integer.toUnsignedLong(generation)));
  }

  static byte[] request(char op, long id, String keys) {
    return frame(op, 8, keys).putLong(id).array();
  }

  /**
   * waitedMillis, the time already waited, keeps a retry's place in the queue. clock is the client's monotonic time in
   * ms when waitedMillis was measured.
   */
  static byte[] acquire(long waitMillis, int lease, int limit, long owner, int flags,
      long waitedMillis, long clock, String keys) {
    return frame('W', 24, keys).putInt((int) waitMillis).put((byte) lease).putShort((short) limit).putLong(owner)
        .put((byte) flags).putInt((int) waitedMillis).putInt((int) clock).array();
  }

  static byte[] extend(long token, long seconds, int limit, Mode mode, int flags, String keys) {
    return frame('X', 15, keys).putLong(token).putInt((int) seconds).putShort((short) limit)
        .put((byte) (mode.ordinal() + flags)).array();
  }

  static byte[] sha256(String text) {
    return sha256(text.getBytes(UTF_8));
  }

  private static byte[] sha256(byte[] data) {
    try {
      return MessageDigest.getInstance("SHA-256").digest(data);
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("every JVM has SHA-256", e);
    }
  }

  /** Returns a frame that is positioned at its empty fixed header. */
  private static ByteBuffer frame(char op, int headerSize, String text) {
    byte[] bytes = text.getBytes(UTF_8);
    int end = 1 + headerSize + bytes.length;
    return ByteBuffer.allocate(end + 1).put((byte) op).put(1 + headerSize, bytes).put(end, (byte) '\n');
  }
}

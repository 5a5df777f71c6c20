package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.Arrays;

/**
 * A frame from the server: an op byte, a fixed binary header, and text (usually the keys) up to a newline.
 *
 * <p>The ops are A granted, T timed out, B busy, U unavailable, R released, K extended, N not held, C cancelled,
 * I inspected, H hello, F refused with a reason, M redirect, L leader hint and E error.
 */
record Reply(char op, ByteBuffer header, String text) {
  // The reasons of an F reply.
  static final int UNAVAILABLE = 1;
  static final int ABOVE_MAX_HOLD = 2;
  static final int DENIED = 3;
  static final int DOUBT = 4; // a scheduled job has timed out behind a holder that may be dead

  private static final int MAX_NOTICE_BYTES = 192; // for the notices M, L and E, which answer no particular request
  private static final int MAX_BYTES = 2080; // a grant of the largest key set

  /** Consumes one frame, or returns null if it is incomplete. */
  static Reply parse(ByteBuffer in) throws ProtocolException {
    while (in.hasRemaining() && in.get(in.position()) == '\n') {
      in.get();
    }
    if (!in.hasRemaining()) {
      return null;
    }
    int start = in.position();
    char op = (char) (in.get(start) & 0xff);
    int headerSize = switch (op) {
      case 'M', 'L', 'E' -> 0;
      case 'T', 'B', 'R', 'K', 'N', 'H', 'C', 'U' -> 8;
      case 'F' -> 10;
      case 'A' -> 16;
      case 'I' -> 25;
      default -> throw new ProtocolException("reply with unknown op " + (int) op);
    };
    int text = start + 1 + headerSize;
    for (int end = text; end < in.limit(); end++) {
      if (in.get(end) == '\n') {
        // Only an inspect reply may have no text, and no grant has token 0.
        if (end == text && op != 'I' || op == 'A' && in.getLong(start + 1) == 0) {
          throw new ProtocolException("malformed reply " + op);
        }
        in.position(end + 1);
        ByteBuffer header = ByteBuffer.wrap(Arrays.copyOfRange(in.array(), start + 1, text));
        return new Reply(op, header, new String(in.array(), text, end - text, UTF_8));
      }
      if (end - start >= (headerSize == 0 ? MAX_NOTICE_BYTES : MAX_BYTES)) {
        throw new ProtocolException("reply " + op + " is too long");
      }
    }
    return null;
  }

  /** The owner ID, token or inspect ID that identifies the request. */
  long id() {
    return header.getLong(op == 'A' ? 8 : 0);
  }

  long token() {
    return header.getLong(0);
  }

  boolean refuses(int reason) {
    return op == 'F' && reason() == reason;
  }

  /** The header of F is the id, the request's kind, and this reason. */
  int reason() {
    return header.get(9) & 0xff;
  }

  /**
   * Whether this reply can answer a request of this {@link Call#kind}. A kind is named by the letter of its success
   * reply: A for an acquire, R for a release, and so on.
   */
  boolean answers(char kind) {
    return switch (op) {
      case 'F' -> kind == header.get(8);
      case 'N' -> kind == 'R' || kind == 'K';
      case 'T', 'B', 'U' -> kind == 'A';
      default -> kind == op;
    };
  }
}

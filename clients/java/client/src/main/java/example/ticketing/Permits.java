package example.ticketing;

import java.util.ArrayList;
import java.util.List;

/**
 * Several permits of a semaphore in one ticket (client-rules.md §7.13). The <em>text</em> of their frames is the key
 * and a <em>mask</em>, in which bit i stands for the ticket's token plus 1 plus i. An acquire's mask only counts the
 * permits; the grant has its own. A mask is unsigned, and 0 means one hold, which has the ticket's token.
 */
final class Permits {
  static final int MAX = 64; // also the largest pool of which a caller can take several slots

  private static final String SEPARATOR = "  "; // no key set contains it

  private Permits() {}

  /** Returns the mask of an acquire. */
  static long ask(int count) {
    return count == 1 ? 0 : -1L >>> (MAX - count);
  }

  static String text(String keys, long mask) {
    return mask == 0 ? keys : keys + SEPARATOR + Long.toHexString(mask);
  }

  /** Returns the mask in a text about this key, or 0 if the text has another key, or no valid mask. */
  static long parse(String text, String key) {
    String prefix = key + SEPARATOR;
    if (!text.startsWith(prefix)) {
      return 0;
    }
    try {
      long mask = Long.parseUnsignedLong(text.substring(prefix.length()), 16);
      return text.equals(text(key, mask)) ? mask : 0; // later replies are matched by the text that is sent
    } catch (NumberFormatException e) {
      return 0;
    }
  }

  /** Returns the token of each hold of a ticket. */
  static List<Long> tokens(long token, long mask) {
    if (mask == 0) {
      return List.of(token);
    }
    List<Long> tokens = new ArrayList<>();
    for (long rest = mask; rest != 0; rest &= rest - 1) {
      tokens.add(token + 1 + Long.numberOfTrailingZeros(rest));
    }
    return tokens;
  }
}

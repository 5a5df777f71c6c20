package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Collection;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;

/** Builds and validates lock keys. A key has 1..128 bytes of UTF-8, and no space or line break. */
public final class Keys {
  private static final int MAX_BYTES = 128;
  private static final int MAX_SET = 16;
  private static final int MAX_SPREAD = 1024;
  /** A worker's first key must leave room for the suffix of the last seat (§14.1). */
  private static final int MAX_FIRST_BYTES = MAX_BYTES - "/workers-01234567/1023".length();
  private static final int PREFIX_BYTES = 62; // leaves room for "%%" and a SHA-256 in hex

  private Keys() {}

  /**
   * Turns any text into a key, by escaping and, if too long, hashing it. Different texts give different
   * keys, the same in every language.
   */
  public static String of(String text) {
    StringBuilder escaped = new StringBuilder(text.isEmpty() ? "%" : "");
    text.codePoints().forEach(c -> {
      if (isSurrogate(c)) { // unpaired; escape the three bytes that UTF-8 would give it
        escaped.append("%%ED%%%02X%%%02X".formatted(0x80 | c >> 6 & 0x3f, 0x80 | c & 0x3f));
      } else if (c == '%' || isIllegal(c)) {
        escaped.append("%%%02X".formatted(c));
      } else {
        escaped.appendCodePoint(c);
      }
    });
    String key = escaped.toString();
    if (key.getBytes(UTF_8).length <= MAX_BYTES) {
      return key;
    }
    return prefix(key, PREFIX_BYTES) + "%%" + HexFormat.of().formatHex(Wire.sha256(key));
  }

  static String check(String key) {
    int size = key.getBytes(UTF_8).length;
    boolean legal = size >= 1 && size <= MAX_BYTES;
    for (int i = 0; legal && i < key.length(); i = key.offsetByCodePoints(i, 1)) {
      legal = !isIllegal(key.codePointAt(i));
    }
    if (!legal) {
      throw new IllegalArgumentException("key \"" + prefix(key, MAX_BYTES) + "\" (" + size + " bytes) must be 1..128"
          + " bytes of UTF-8 without spaces or line breaks; Keys.of turns any text into a key");
    }
    return key;
  }

  /** Returns keys that are locked together (a set) in wire format: sorted bytewise, and separated by spaces. */
  static String join(Collection<String> keys) {
    if (keys.isEmpty() || keys.size() > MAX_SET) {
      throw new IllegalArgumentException("a set has " + keys.size() + " keys, must be 1..16");
    }
    if (Set.copyOf(keys).size() < keys.size()) {
      throw new IllegalArgumentException("duplicate key in " + keys);
    }
    return String.join(" ", keys.stream().map(Keys::check).sorted(Keys::compare).toList());
  }

  /** Checks the keys of a worker, and returns the distinct ones, sorted (§14.1). */
  static List<String> checkSpread(Collection<String> keys) {
    List<String> distinct = Deal.distinctKeys(keys.stream().map(Keys::check).toList());
    if (distinct.isEmpty() || distinct.size() > MAX_SPREAD) {
      throw new IllegalArgumentException("the list has " + distinct.size() + " distinct keys, must be 1..1024");
    }
    int size = distinct.getFirst().getBytes(UTF_8).length;
    if (size > MAX_FIRST_BYTES) {
      throw new IllegalArgumentException("key \"" + distinct.getFirst() + "\" has " + size + " bytes, but the first of"
          + " the sorted keys must have at most " + MAX_FIRST_BYTES + ", because the group's keys begin with it");
    }
    return distinct;
  }

  /** Orders keys by their UTF-8 bytes. The order of String is that of UTF-16. */
  static int compare(String a, String b) {
    return Arrays.compareUnsigned(a.getBytes(UTF_8), b.getBytes(UTF_8));
  }

  /** Returns the longest prefix of whole characters within this size. */
  static String prefix(String text, int maxBytes) {
    byte[] bytes = text.getBytes(UTF_8);
    int end = Math.min(maxBytes, bytes.length);
    while (end < bytes.length && (bytes[end] & 0xc0) == 0x80) { // inside a character
      end--;
    }
    return new String(bytes, 0, end, UTF_8);
  }

  private static boolean isIllegal(int c) {
    return c == ' ' || c == '\n' || c == '\r' || isSurrogate(c);
  }

  private static boolean isSurrogate(int c) {
    return c >= Character.MIN_SURROGATE && c <= Character.MAX_SURROGATE;
  }
}

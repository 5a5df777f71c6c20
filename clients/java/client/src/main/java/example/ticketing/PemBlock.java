package example.ticketing;

import java.io.ByteArrayInputStream;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A block of a PEM file. As in the {@code ticketing} command, a block that is commented out or indented is ignored. */
record PemBlock(String label, String headers, byte[] bytes) {
  /** The groups are the label, the "Name: value" header lines, and the base64 body. */
  private static final Pattern BLOCK = Pattern.compile(
      "^-----BEGIN (.*)-----[ \t]*\r?\n((?:.*:.*\n)*+)([A-Za-z0-9+/= \t\r\n]*)^-----END \\1-----[ \t]*\r?$",
      Pattern.MULTILINE | Pattern.UNIX_LINES);
  /** Matches the seam between concatenated files: a byte order mark, or a missing newline. */
  private static final Pattern SEAM = Pattern.compile("\u00ef\u00bb\u00bf|(?<=-----)(?=-----BEGIN)");

  /** Text without both boundary lines, or without base64 between them, is no block. */
  static List<PemBlock> parse(byte[] file) {
    List<PemBlock> blocks = new ArrayList<>();
    for (Matcher block = BLOCK.matcher(textOf(file)); block.find();) {
      String base64 = block.group(3).replaceAll("\\s", "");
      try {
        if (base64.length() % 4 == 0) {
          blocks.add(new PemBlock(block.group(1), block.group(2), Base64.getDecoder().decode(base64)));
        }
      } catch (IllegalArgumentException ignored) {
        // The base64 padding is misplaced.
      }
    }
    return blocks;
  }

  /** Reports whether the file begins a block whose label matches this pattern, and that parse does not return. */
  static boolean hasDamaged(byte[] file, String labels) {
    Pattern begin = Pattern.compile("-----BEGIN (" + labels + ")-----\\s*");
    long begun = textOf(file).lines().filter(begin.asMatchPredicate()).count();
    return begun > parse(file).stream().filter(block -> block.label().matches(labels)).count();
  }

  private static String textOf(byte[] file) {
    return SEAM.matcher(Secrets.decode(file)).replaceAll("\n");
  }

  boolean hasHeaders() {
    return !headers.isEmpty();
  }

  boolean isEncrypted() {
    return headers.contains("ENCRYPTED");
  }

  InputStream stream() {
    return new ByteArrayInputStream(bytes);
  }
}

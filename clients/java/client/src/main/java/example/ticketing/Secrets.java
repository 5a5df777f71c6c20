package example.ticketing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Chooses the secret for each connection, so that it can be rotated (§4.1). The source is read again before each
 * dial. After a rejection, the other of two is tried: the current secret, and the one that was last accepted.
 *
 * <p>Only the connector's thread uses this class. A secret need not be UTF-8, so the strings hold one char per byte.
 */
final class Secrets {
  static final int MAX_FILE_BYTES = 64 << 10; // the server's limit too
  private static final String BYTE_ORDER_MARK = "\u00ef\u00bb\u00bf";

  private final Source<String> source; // null if the secret never changes
  private String secret; // null if the client has no secret
  private String accepted; // the last secret that a server accepted, or null
  private int rejections; // rejections since the secret changed or was accepted

  private Secrets(String secret, Supplier<String> source) {
    this.secret = secret;
    this.source = source == null ? null : new Source<>("secret", source::get, this::store);
  }

  /** Null or empty means none. */
  static Secrets of(String secret) {
    return new Secrets(secret == null || secret.isEmpty() ? null : parse(secret), null);
  }

  static Secrets from(Supplier<String> supplier) {
    Supplier<String> source = () -> parse(supplier.get());
    return new Secrets(source.get(), source);
  }

  /** The supplier gives the bytes of a secret file. */
  static Secrets fromContents(Supplier<byte[]> contents) {
    Supplier<String> source = () -> parse(contents.get());
    return new Secrets(source.get(), source);
  }

  static Secrets fromFile(Path file) {
    boolean regular = Files.isRegularFile(file); // a pipe can be read only once
    return new Secrets(read(file), !regular ? null : () -> {
      if (!Files.isRegularFile(file)) {
        throw new IllegalArgumentException("secret file " + file + " is missing, or no longer a regular file");
      }
      return read(file);
    });
  }

  /** Reads the source again, and waits briefly for the result. A slow read serves a later connection. */
  void refresh(Consumer<String> warn) {
    if (source != null) {
      source.refresh(() -> rejections > 0, warn);
    }
  }

  byte[] pick() {
    return secret == null ? null : current().getBytes(ISO_8859_1);
  }

  void handleAccepted() {
    accepted = current();
    rejections = 0;
  }

  void handleRejected() {
    rejections++;
  }

  private String current() {
    return rejections % 2 == 1 && accepted != null ? accepted : secret;
  }

  private void store(String found) {
    if (!found.equals(secret)) {
      rejections = 0;
    }
    secret = found;
  }

  private static String read(Path file) {
    try (InputStream in = Files.newInputStream(file)) {
      byte[] data = new byte[MAX_FILE_BYTES + 1];
      int size = in.readNBytes(data, 0, data.length);
      if (size > MAX_FILE_BYTES) {
        throw new IOException("larger than " + MAX_FILE_BYTES + " bytes");
      }
      return parse(Arrays.copyOf(data, size));
    } catch (IOException | IllegalArgumentException e) {
      throw new IllegalArgumentException("secret file " + file + " cannot be used: " + e, e);
    }
  }

  private static String parse(String text) {
    if (text == null) {
      throw new IllegalArgumentException("secret is null");
    }
    return firstSecret(bytesOf(text));
  }

  private static String parse(byte[] file) {
    return firstSecret(decode(file));
  }

  /** Returns a file with one character per byte. UTF-16 that has a byte order mark is converted to UTF-8. */
  static String decode(byte[] file) {
    String raw = new String(file, ISO_8859_1);
    boolean hasMark = raw.startsWith("\u00ff\u00fe") || raw.startsWith("\u00fe\u00ff");
    return hasMark && file.length % 2 == 0 && raw.indexOf(0) >= 0 ? bytesOf(new String(file, UTF_16)) : raw;
  }

  /** The secret is the first line that is not blank or a comment. A file's only line is never a comment. */
  private static String firstSecret(String file) {
    List<String> lines = Arrays.stream(file.replaceFirst("^" + BYTE_ORDER_MARK, "").split("\r*(\n|\\z)"))
        .filter(line -> !line.matches("[ \t\r]*")).toList();
    return lines.stream().filter(line -> lines.size() == 1 || !line.matches("(?s)[ \t]*#.*")).findFirst()
        .orElseThrow(() -> new IllegalArgumentException("secret has only blank lines and comments"));
  }

  private static String bytesOf(String text) {
    return new String(text.getBytes(UTF_8), ISO_8859_1);
  }
}

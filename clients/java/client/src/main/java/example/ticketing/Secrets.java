package example.ticketing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_16BE;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Chooses the secret for each connection, so that it can be rotated (§4.1). The source is read again before each
 * dial. After a rejection, the next candidate is tried: the secret, its variant with a byte order mark, then the
 * secret that was last accepted.
 *
 * <p>Only the connector's thread uses this class. A secret need not be UTF-8, so the strings hold one char per byte.
 */
final class Secrets {
  static final int MAX_FILE_BYTES = 64 << 10; // the server's limit too
  private static final String BYTE_ORDER_MARK = "\u00ef\u00bb\u00bf";

  private final Source<List<String>> source; // null if the secret never changes
  private List<String> variants; // empty if the client has no secret
  private String accepted; // the last secret that a server accepted, or null
  private int firstVariant; // index of the variant to try first
  private int rejections; // rejections since the secret changed or was accepted

  private Secrets(List<String> variants, Supplier<List<String>> source) {
    this.variants = variants;
    this.source = source == null ? null : new Source<>("secret", source::get, this::store);
  }

  /** Null or empty means none. */
  static Secrets of(String secret) {
    return new Secrets(secret == null || secret.isEmpty() ? List.of() : parse(secret), null);
  }

  static Secrets from(Supplier<String> supplier) {
    Supplier<List<String>> source = () -> parse(supplier.get());
    return new Secrets(source.get(), source);
  }

  /** The supplier gives the bytes of a secret file. */
  static Secrets fromContents(Supplier<byte[]> contents) {
    Supplier<List<String>> source = () -> parse(contents.get());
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
    return variants.isEmpty() ? null : current().getBytes(ISO_8859_1);
  }

  void handleAccepted() {
    if (!variants.isEmpty()) {
      accepted = current();
      firstVariant = Math.max(0, variants.indexOf(accepted));
      rejections = 0;
    }
  }

  void handleRejected() {
    rejections++;
  }

  private String current() {
    List<String> all = new ArrayList<>(variants);
    if (accepted != null && !all.contains(accepted)) {
      all.add(accepted);
    }
    return all.get((firstVariant + rejections) % all.size());
  }

  private void store(List<String> found) {
    if (!found.get(0).equals(variants.get(0))) {
      firstVariant = 0;
      rejections = 0;
    }
    variants = found;
  }

  private static List<String> read(Path file) {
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

  private static List<String> parse(String text) {
    if (text == null) {
      throw new IllegalArgumentException("secret is null");
    }
    return variants(bytesOf(text));
  }

  /** Decodes UTF-16 if the file has a NUL byte, and either a byte order mark or only Latin-1 characters. */
  private static List<String> parse(byte[] file) {
    String raw = new String(file, ISO_8859_1);
    if (file.length < 4 || file.length % 2 != 0 || raw.indexOf(0) < 0) {
      return variants(raw);
    }
    if (raw.startsWith("\u00ff\u00fe") || raw.startsWith("\u00fe\u00ff")) {
      return variants(bytesOf(new String(file, UTF_16)));
    }
    Charset order = file[0] == 0 ? UTF_16BE : UTF_16LE;
    String wide = new String(file, order);
    return variants(wide.chars().allMatch(c -> c > 0 && c < 0x100) ? bytesOf(wide) : raw);
  }

  /** The secret is the first line that is not blank or a comment. A file's only line is never a comment. */
  private static List<String> variants(String file) {
    List<String> lines = Arrays.stream(file.replaceFirst("^" + BYTE_ORDER_MARK, "").split("\r*(\n|\\z)"))
        .filter(line -> !line.matches("[ \t\r]*")).toList();
    String secret = lines.stream().filter(line -> lines.size() == 1 || !line.matches("(?s)[ \t]*#.*")).findFirst()
        .orElseThrow(() -> new IllegalArgumentException("secret has only blank lines and comments"));
    String marked = BYTE_ORDER_MARK + secret; // older servers keep the mark as part of the secret
    return file.startsWith(marked) ? List.of(secret, marked) : List.of(secret);
  }

  private static String bytesOf(String text) {
    return new String(text.getBytes(UTF_8), ISO_8859_1);
  }
}

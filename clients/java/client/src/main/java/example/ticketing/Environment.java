package example.ticketing;

import java.io.IOException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/**
 * Reads a client's settings from the variables of the commands (§4.5). No exception or cause shows a path, because a
 * secret may stand in its place.
 */
final class Environment {
  private static final String ADDR = "TICKETING_ADDR";
  private static final String SECRET = "AUTH_SECRET";
  private static final String SECRET_FILE = "AUTH_SECRET_FILE";
  private static final String CA = "TICKETING_TLS_CA";
  private static final String CERT = "TICKETING_TLS_CERT";
  private static final String KEY = "TICKETING_TLS_KEY";
  private static final int MAX_PEM_BYTES = 1 << 20; // the commands' limit too
  private static final char UNDECODED = 0xfffd; // what System.getenv makes of a byte that its locale lacks

  private final Map<String, String> variables;

  Environment(Map<String, String> variables) {
    this.variables = variables;
  }

  String[] addresses() {
    String list = trimmed(ADDR);
    if (list == null || list.isEmpty()) {
      throw new IllegalArgumentException(ADDR + " is not set, or empty: set it to the server or the cluster that all"
          + " hosts share, as host:port,host:port,...; 127.0.0.1:5225 is only for one machine");
    }
    return blame(ADDR, "one address, or a comma-separated list without duplicates", () -> split(list));
  }

  private static String[] split(String list) {
    List<String> all = new ArrayList<>();
    for (String item : list.split(",", -1)) {
      String address = strip(item);
      Settings.parseAddress(address);
      if (address.matches(".*[\"';].*|.+\\[.*")) { // the builder takes these for a part of the host's name
        throw new IllegalArgumentException("address " + address + " has a quote, a semicolon or a stray bracket");
      }
      if (all.contains(address)) {
        throw new IllegalArgumentException("duplicate address " + address);
      }
      all.add(address);
    }
    return all.toArray(String[]::new);
  }

  /** Checks the secret now. Each client needs its own Secrets. */
  Supplier<Secrets> secrets() {
    String secret = value(SECRET);
    Path file = path(SECRET_FILE);
    if (secret != null && file != null) {
      throw new IllegalArgumentException(SECRET + " and " + SECRET_FILE + " are both set: use only one");
    }
    if ("".equals(secret)) {
      throw new IllegalArgumentException(SECRET + " is empty: set a secret, or leave it unset");
    }
    Supplier<Secrets> secrets =
        file != null ? () -> follow(file) : () -> blame(SECRET, "a secret, or unset", () -> Secrets.of(secret));
    secrets.get();
    return secrets;
  }

  private static Secrets follow(Path file) {
    return blame(SECRET_FILE, "the path of a file of secrets",
        () -> Secrets.fromContents(() -> readRegular(file, Secrets.MAX_FILE_BYTES)));
  }

  /** Reads the files now. The supplier gives null for plaintext. */
  Supplier<Tls> tls() {
    PemFile ca = pemFile(CA);
    PemFile cert = pemFile(CERT);
    PemFile key = pemFile(KEY);
    if ((cert == null) != (key == null)) {
      throw new IllegalArgumentException(CERT + " and " + KEY + " must be set together: one of them is missing");
    }
    if (cert != null && ca == null) {
      throw new IllegalArgumentException(CERT + " is set without " + CA + ", which turns TLS on");
    }
    if (ca == null) {
      return () -> null;
    }
    if (cert != null) {
      return new CertificateFiles(ca, cert, key)::newTls;
    }
    SSLContext context = Pem.context(Pem.trust(ca), null);
    return () -> new Tls(context, null);
  }

  private PemFile pemFile(String variable) {
    Path path = path(variable);
    return path == null ? null : new NamedFile(variable, path);
  }

  private record NamedFile(String variable, Path path) implements PemFile {
    /** Refuses DER and PKCS #7, which Pem would read, and the commands do not. */
    @Override
    public byte[] read() {
      byte[] file = blame(variable, "the path of a PEM file", () -> readRegular(path, MAX_PEM_BYTES));
      if (!variable.equals(KEY) && PemBlock.parse(file).stream().noneMatch(one -> one.label().equals("CERTIFICATE"))) {
        throw new IllegalArgumentException(this + " has no PEM certificate");
      }
      return file;
    }

    @Override
    public String toString() {
      return "the file of " + variable;
    }
  }

  private static byte[] readRegular(Path path, int maxBytes) {
    try {
      BasicFileAttributes file = Files.readAttributes(path, BasicFileAttributes.class);
      if (!file.isRegularFile()) {
        throw new IllegalArgumentException("not a regular file");
      }
      if (file.size() > maxBytes) {
        throw new IllegalArgumentException("larger than " + maxBytes + " bytes");
      }
      return Files.readAllBytes(path);
    } catch (IOException e) {
      String why = e instanceof FileSystemException failed && failed.getReason() != null ? failed.getReason()
          : e.getClass().getSimpleName();
      throw new IllegalArgumentException("cannot read the file (" + why + ")");
    }
  }

  private Path path(String variable) {
    String value = trimmed(variable);
    if ("".equals(value)) {
      throw new IllegalArgumentException(variable + " is empty: set it to the path of a file, or leave it unset");
    }
    try {
      return value == null ? null : Path.of(value).toAbsolutePath();
    } catch (InvalidPathException e) {
      throw new IllegalArgumentException(variable + " is not a path: " + e.getReason());
    }
  }

  /** Drops white space and one pair of quotes, which some readers of environment files leave in a value. */
  private String trimmed(String variable) {
    String value = value(variable);
    return value == null ? null : strip(strip(value).replaceFirst("(?s)\\A([\"'])(.*)\\1\\z", "$2"));
  }

  /** Unlike String.strip, also drops a no-break space, as the commands do. */
  private static String strip(String text) {
    return text.replaceAll("(?U)\\A\\s+|\\s+\\z", "");
  }

  private String value(String variable) {
    String value = variables.get(variable);
    if (value != null && value.indexOf(UNDECODED) >= 0) {
      throw new IllegalArgumentException(
          variable + " has bytes that the JVM cannot decode: use only ASCII, or UTF-8 with LC_ALL=C.UTF-8");
    }
    return value;
  }

  /** Runs a check, and names the variable in its exception. */
  private static <T> T blame(String variable, String allowed, Supplier<T> check) {
    try {
      return check.get();
    } catch (IllegalArgumentException e) {
      throw new IllegalArgumentException(variable + ": " + e.getMessage() + "; must be " + allowed);
    }
  }
}

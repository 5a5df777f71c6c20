package example.ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** A file of certificates or of a key. Messages name it by its toString. */
interface PemFile {
  Path path();

  byte[] read() throws IOException;

  /** A file whose path the program has given. */
  record Given(Path path) implements PemFile {
    @Override
    public byte[] read() throws IOException {
      return Files.readAllBytes(path);
    }

    @Override
    public String toString() {
      return path.toString();
    }
  }
}

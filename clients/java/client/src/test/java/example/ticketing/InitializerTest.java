package example.ticketing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** A class whose static initializer fails, as it can on a full heap or stack, is unusable until the JVM exits. */
class InitializerTest extends Rig {
  /** A client that has certificate files reads them when it is created. */
  private static final Set<String> FOR_CERTIFICATES = Set.of("Pem", "PemBlock");

  @Test
  void aNewClientHasRunEveryInitializer(@TempDir Path dir) throws Exception {
    String events = traceInitializers(Program.CREATE, dir);
    Set<String> late = findClassesWithInitializers();
    late.removeIf(name -> events.contains("Initializing 'example/ticketing/" + name + "'"));
    assertEquals(FOR_CERTIFICATES, late);
    assertTrue(events.contains("Initializing 'java/lang/System$Logger$Level'"), "each warning needs a level");
  }

  @Test
  void aReleaseLinksNoGeneratedMethodOfARecord(@TempDir Path dir) throws Exception {
    assertFalse(traceInitializers(Program.RELEASE, dir).contains("Initializing 'java/lang/runtime/ObjectMethods'"));
  }

  private String traceInitializers(Program program, Path dir) throws Exception {
    Path log = dir.resolve("log");
    ChildJvm.run(List.of(ChildJvm.JAVA, "-Xlog:class+init:file=" + log), Program.class, server, program, dir);
    return Files.readString(log);
  }

  private static Set<String> findClassesWithInitializers() throws Exception {
    Set<String> names = new TreeSet<>();
    Path directory = Path.of(Engine.class.getResource("Engine.class").toURI()).getParent();
    try (var files = Files.newDirectoryStream(directory, "*.class")) {
      for (Path file : files) {
        if (Files.readString(file, ISO_8859_1).contains("<clinit>")) {
          names.add(file.getFileName().toString().replace(".class", ""));
        }
      }
    }
    return names;
  }

  /** Uses no rig, which would initialize some of the client's classes. */
  enum Program {
    CREATE, RELEASE;

    public static void main(String[] args) throws InterruptedException {
      TicketingClient client = TicketingClient.create(args[0]);
      if (valueOf(args[1]) == RELEASE) {
        client.hold("k").close();
      }
    }
  }
}

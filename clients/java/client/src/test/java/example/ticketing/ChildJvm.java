package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Runs a scenario that needs a JVM of its own. */
final class ChildJvm {
  static final String JAVA = Path.of(System.getProperty("java.home"), "bin", "java").toString();

  private ChildJvm() {}

  /** Runs main with the server's address and the scenario as arguments. It must exit with 0. */
  static void run(List<String> javaAndFlags, Class<?> main, Server server, Enum<?> scenario, Path dir)
      throws Exception {
    run(javaAndFlags, main, List.of(server.address, scenario.name()), dir);
  }

  static void run(List<String> javaAndFlags, Class<?> main, List<String> arguments, Path dir) throws Exception {
    Path output = dir.resolve("output");
    var builder = new ProcessBuilder(new ArrayList<>(javaAndFlags));
    builder.command().addAll(List.of("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"));
    builder.command().addAll(List.of("-cp", System.getProperty("java.class.path"), main.getName()));
    builder.command().addAll(arguments);
    builder.environment().put("MALLOC_ARENA_MAX", "1"); // a further arena would take the last address space
    Process program = builder.redirectErrorStream(true).redirectOutput(output.toFile()).start();
    try {
      assertTrue(program.waitFor(150, TimeUnit.SECONDS), arguments + " hangs: " + Files.readString(output));
      assertEquals(0, program.exitValue(), arguments + ": " + Files.readString(output));
    } finally {
      program.descendants().forEach(ProcessHandle::destroyForcibly);
      program.destroyForcibly();
    }
  }
}

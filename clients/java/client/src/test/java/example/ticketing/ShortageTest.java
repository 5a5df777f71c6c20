package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.StarvedProgram.Scenario;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** A JVM runs out of memory, threads or stack, and lives on (§9.1, §9.6). StarvedProgram has the assertions. */
@EnabledOnOs(OS.LINUX)
class ShortageTest extends Rig {
  @ParameterizedTest
  @EnumSource
  void workIsProtectedOrToldAndTheClientRecovers(Scenario scenario, @TempDir Path dir) throws Exception {
    Path output = dir.resolve("output");
    var builder = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    builder.command().addAll(Shortage.JVM_FLAGS);
    builder.command().addAll(List.of("-cp", System.getProperty("java.class.path"), StarvedProgram.class.getName(),
        server.address, scenario.name()));
    builder.environment().put("MALLOC_ARENA_MAX", "1"); // a further arena would take the last address space
    Process program = builder.redirectErrorStream(true).redirectOutput(output.toFile()).start();
    try {
      assertTrue(program.waitFor(150, TimeUnit.SECONDS), scenario + " hangs: " + Files.readString(output));
      assertEquals(0, program.exitValue(), scenario + ": " + Files.readString(output));
    } finally {
      program.destroyForcibly();
    }
  }
}

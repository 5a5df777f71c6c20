package example.ticketing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertFalse;

import example.ticketing.StarvedProgram.Scenario;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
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
    Shortage.runChild(StarvedProgram.class, server, scenario, dir);
  }

  /** FULL_STACK hits the first use of one only by chance. A flag of the compiler removes them (see pom.xml). */
  @Test
  void noConcatenationIsLinkedAtRunTime() throws Exception {
    try (var code = Call.class.getResourceAsStream("Call.class")) {
      assertFalse(new String(code.readAllBytes(), ISO_8859_1).contains("StringConcatFactory"));
    }
  }
}

package example.ticketing;

import example.ticketing.StarvedProgram.Scenario;
import java.nio.file.Path;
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
}

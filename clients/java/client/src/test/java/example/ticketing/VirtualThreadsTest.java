package example.ticketing;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** Programs with virtual threads. */
@EnabledOnOs(OS.LINUX)
class VirtualThreadsTest extends Rig {
  @ParameterizedTest
  @EnumSource
  void renewalsAndReportsWaitForNoVirtualThread(BusyProgram.Scenario scenario, @TempDir Path dir) throws Exception {
    List<String> java = List.of(ChildJvm.JAVA, "--add-opens=java.base/java.lang.ref=ALL-UNNAMED",
        "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED");
    ChildJvm.run(java, BusyProgram.class, server, scenario, dir);
  }

  @ParameterizedTest
  @EnumSource(names = {"CLOSE_ON_FULL_HEAP", "UNLOCK_ON_FULL_HEAP", "KEEP_ON_FULL_HEAP", "FULL_STACK"})
  void aVirtualThreadRecoversFromAShortage(StarvedProgram.Scenario scenario, @TempDir Path dir) throws Exception {
    List<String> java = new ArrayList<>(List.of(ChildJvm.JAVA, "-Dvirtual=true"));
    java.addAll(Shortage.JVM_FLAGS);
    java.add("-Xss256k"); // the stack of a waiting virtual thread must fit into the heap
    ChildJvm.run(java, StarvedProgram.class, server, scenario, dir);
  }
}

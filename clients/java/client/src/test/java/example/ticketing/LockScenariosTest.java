package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

/** Each run has its own JVM, whose common pool has several threads on any machine. */
class LockScenariosTest extends Rig {
  @Test
  void onPlatformThreadsAndInTheCommonPool() throws Exception {
    run("platform");
  }

  @Test
  void onVirtualThreadsAndInTheCommonPool() throws Exception {
    run("virtual");
  }

  private void run(String threads) throws Exception {
    Process java = new ProcessBuilder(ChildJvm.JAVA, "-XX:ActiveProcessorCount=4", "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC", "-cp", System.getProperty("java.class.path"), LockScenarios.class.getName(),
        server.address, threads, "pool").redirectErrorStream(true).start();
    try {
      String output = new Task<>(() -> new String(java.getInputStream().readAllBytes(), UTF_8)).get();
      assertEquals(0, java.waitFor(), output);
    } finally {
      java.destroyForcibly();
    }
  }
}

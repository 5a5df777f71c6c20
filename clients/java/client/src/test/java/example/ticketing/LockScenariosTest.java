package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import org.junit.jupiter.api.Test;

/** Each run has its own JVM, because the common pool of two CPUs runs no CompletableFuture. */
class LockScenariosTest extends Rig {
  private static final Path JDK = Path.of(System.getProperty("java.home"));

  @Test
  void onPlatformThreadsAndInTheCommonPool() throws Exception {
    run(JDK, "platform");
  }

  @Test
  void onVirtualThreadsAndInTheCommonPoolOfANewerJdk() throws Exception {
    Path newer = hasVirtualThreads(JDK) ? JDK : null;
    for (File sibling : Objects.requireNonNullElse(JDK.getParent().toFile().listFiles(), new File[0])) {
      newer = newer == null && hasVirtualThreads(sibling.toPath()) ? sibling.toPath() : newer;
    }
    assumeTrue(newer != null, "no JDK 21 or newer is installed beside " + JDK);
    run(newer, "virtual");
  }

  private static boolean hasVirtualThreads(Path jdk) throws IOException {
    Path release = jdk.resolve("release");
    return Files.isRegularFile(release)
        && Files.readString(release).matches("(?s).*JAVA_VERSION=\"(2[1-9]|[3-9]\\d).*");
  }

  private void run(Path jdk, String threads) throws Exception {
    Process java = new ProcessBuilder(jdk + "/bin/java", "-XX:ActiveProcessorCount=4", "-XX:TieredStopAtLevel=1",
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

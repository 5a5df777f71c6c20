package example.ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;

/** Real shortages for a child JVM that has JVM_FLAGS. They affect no other process, and need no privileges. */
public final class Shortage {
  private static final long STACK_BYTES = 256 << 20;
  static final List<String> JVM_FLAGS = List.of("-Xmx12m", "-Xss" + STACK_BYTES, "-Xlog:disable");

  private static Object[] ballast;
  private static Process limiter;

  private Shortage() {}

  /** Runs main in such a JVM, with the server's address and the scenario as arguments. It must exit with 0. */
  public static void runChild(Class<?> main, Server server, Enum<?> scenario, Path dir) throws Exception {
    List<String> java = new ArrayList<>(List.of(ChildJvm.JAVA));
    java.addAll(JVM_FLAGS);
    ChildJvm.run(java, main, server, scenario, dir);
  }

  /** Leaves no room for the smallest array. */
  public static void fillHeap() {
    for (int length = 1 << 12; length > 0; length /= 16) {
      try {
        while (true) {
          Object[] link = new Object[length];
          link[0] = ballast;
          ballast = link;
        }
      } catch (OutOfMemoryError ignored) {
        // Smaller arrays may still fit.
      }
    }
  }

  public static void freeHeap() {
    ballast = null;
  }

  /** Leaves no address space for another stack. A limit on processes would not bind root. */
  static void denyThreads() throws IOException {
    // The shell starts now, because starting a process takes a thread.
    limiter = new ProcessBuilder("sh", "-ec", "while read n; do prlimit --pid $PPID --as=$n:; echo; done").start();
    String status = Files.readString(Path.of("/proc/self/status"));
    long used = Long.parseLong(status.split("VmSize:\\s*")[1].split(" ")[0]) << 10;
    limit(Long.toString(used + STACK_BYTES / 2));
    try {
      for (int i = 0; i < 16; i++) { // takes the stacks of threads that have exited
        Threads.create("ballast", new Semaphore(0)::acquireUninterruptibly).start();
      }
    } catch (OutOfMemoryError expected) {
      return;
    }
    throw new AssertionError("threads still start");
  }

  static void allowThreads() throws IOException {
    limit("unlimited");
  }

  private static void limit(String bytes) throws IOException {
    limiter.outputWriter().write(bytes + "\n");
    limiter.outputWriter().flush();
    if (limiter.inputReader().readLine() == null) {
      throw new IOException("prlimit has failed: " + limiter.errorReader().readLine());
    }
  }
}

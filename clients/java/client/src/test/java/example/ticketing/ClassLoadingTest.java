package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.lang.management.MonitorInfo;
import java.lang.management.ThreadInfo;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Enumeration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;

/** A class loader shares its locks with virtual threads, so it must not run under the engine's lock (see Pinning). */
class ClassLoadingTest {
  @Test
  void noClassIsLoadedUnderTheEnginesLock() throws Exception {
    assertEquals(List.of(), Loader.runProgram().late);
  }

  @Test
  @EnabledOnOs(OS.LINUX)
  void aTracingAgentSearchesNoJarUnderTheEnginesLock(@TempDir Path dir) throws Exception {
    List<String> java = List.of(ChildJvm.JAVA, "-javaagent:target/dependency/opentelemetry-javaagent.jar",
        "-Dotel.traces.exporter=none", "-Dotel.metrics.exporter=none", "-Dotel.logs.exporter=none");
    ChildJvm.run(java, ClassLoadingTest.class, List.of(), dir);
  }

  /** The child process with the agent. */
  public static void main(String[] arguments) throws Exception {
    Loader loader = Loader.runProgram();
    assertTrue(loader.searched, "the agent has never searched the program's class path");
    assertEquals(List.of(), loader.late);
  }

  /** Loads the program and the client anew, and notes what it is asked for under the engine's lock. */
  private static final class Loader extends URLClassLoader {
    final List<String> late = new CopyOnWriteArrayList<>();
    volatile boolean searched; // someone has asked for a class file as a resource

    Loader() {
      super(new URL[] {locationOf(Engine.class), locationOf(Program.class)}, ClassLoader.getPlatformClassLoader());
    }

    static Loader runProgram() throws Exception {
      try (Loader loader = new Loader(); Server server = new Server("MAX_HOLD=1h")) {
        AutoCloseable kill = server::kill;
        AutoCloseable start = server::start;
        loader.loadClass(Program.class.getName())
            .getMethod("run", String.class, AutoCloseable.class, AutoCloseable.class)
            .invoke(null, server.address, kill, start);
        return loader;
      }
    }

    @Override
    protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
      noteIfLate(name);
      return super.loadClass(name, resolve);
    }

    @Override
    public URL getResource(String name) {
      if (name.endsWith(".class")) {
        searched = true;
      }
      noteIfLate(name);
      return super.getResource(name);
    }

    @Override
    public Enumeration<URL> getResources(String name) throws IOException {
      noteIfLate(name);
      return super.getResources(name);
    }

    private void noteIfLate(String name) {
      long[] self = {Thread.currentThread().threadId()};
      ThreadInfo thread = ManagementFactory.getThreadMXBean().getThreadInfo(self, true, false)[0];
      if (Stream.of(thread.getLockedMonitors()).map(MonitorInfo::getLockedStackFrame)
          .anyMatch(frame -> frame != null && frame.getClassName().equals(Engine.class.getName()))) {
        late.add(name);
      }
    }

    private static URL locationOf(Class<?> type) {
      return type.getProtectionDomain().getCodeSource().getLocation();
    }
  }

  /** Uses no rig, which would load the JDK's classes before the client does. */
  public static final class Program {
    private Program() {}

    /** Connects, keeps a key, renews one, gives up two waits, loses a key with its server, reconnects, and leads. */
    public static void run(String address, AutoCloseable killServer, AutoCloseable startServer) throws Exception {
      try (TicketingClient client = TicketingClient.create(address)) {
        client.inspect("k");
        // Before any hold, which loads some of the same classes outside the lock.
        client.acquire("plain", Duration.ofSeconds(10), Options.defaults().lease(Duration.ofSeconds(60))).close();
        client.hold("released").close();
        client.hold("kept").keepFor(Duration.ofSeconds(60));
        failToHold(client, "kept");
        awaitRenewal(client);
        CountDownLatch told = new CountDownLatch(1);
        client.hold("k", Options.defaults().lease(Duration.ofSeconds(3)).onLost(told::countDown));
        killServer.close();
        told.await();
        failToHold(client, "unreachable");
        startServer.close();
        leadTwice(client);
        client.hold("held-at-close");
      }
    }

    private static void failToHold(TicketingClient client, String key) throws Exception {
      try {
        client.hold(key, Options.defaults().waitUpTo(Duration.ofSeconds(1)));
      } catch (TicketingException expected) {
        return;
      }
      throw new AssertionError(key + " is granted");
    }

    private static void awaitRenewal(TicketingClient client) throws Exception {
      Duration lease = Duration.ofSeconds(3);
      for (int attempt = 0; true; attempt++) { // a busy machine can lose so short a lease
        Ticket ticket = client.hold("renewed" + attempt, Options.defaults().lease(lease));
        Thread.sleep(lease.toMillis());
        if (ticket.isHeld()) {
          return;
        }
      }
    }

    /** A candidate loses its first term, and is stopped in its second. */
    private static void leadTwice(TicketingClient client) throws Exception {
      CountDownLatch terms = new CountDownLatch(2);
      CountDownLatch told = new CountDownLatch(1);
      Options options = Options.defaults().lease(Duration.ofSeconds(3)).onLost(told::countDown);
      try (Candidate candidate = client.candidate("leader", options, ticket -> {
        if (terms.getCount() == 2) {
          client.release("leader", ticket.token());
        }
        terms.countDown();
        new CountDownLatch(1).await();
      })) {
        told.await();
        terms.await();
      }
    }
  }
}

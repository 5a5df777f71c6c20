package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.lang.management.ManagementFactory;
import java.lang.management.MonitorInfo;
import java.lang.management.ThreadInfo;
import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A class loader shares its locks with virtual threads, so it must not run under the engine's lock (see Pinning). */
class ClassLoadingTest {
  @Test
  void noClassIsLoadedUnderTheEnginesLock() throws Exception {
    List<String> late = new CopyOnWriteArrayList<>();
    URL[] path = {locationOf(Engine.class), locationOf(Program.class)};
    try (var loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader()) {
      @Override
      protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
        if (holdsTheEnginesLock()) {
          late.add(name);
        }
        return super.loadClass(name, resolve);
      }
    }; Server server = new Server("MAX_HOLD=1h")) {
      AutoCloseable kill = server::kill;
      loader.loadClass(Program.class.getName()).getMethod("run", String.class, AutoCloseable.class)
          .invoke(null, server.address, kill);
    }
    assertEquals(List.of(), late);
  }

  private static URL locationOf(Class<?> type) {
    return type.getProtectionDomain().getCodeSource().getLocation();
  }

  private static boolean holdsTheEnginesLock() {
    long[] self = {Thread.currentThread().getId()};
    ThreadInfo thread = ManagementFactory.getThreadMXBean().getThreadInfo(self, true, false)[0];
    return Stream.of(thread.getLockedMonitors()).map(MonitorInfo::getLockedStackFrame)
        .anyMatch(frame -> frame != null && frame.getClassName().equals(Engine.class.getName()));
  }

  /** Uses no rig, which would load the JDK's classes before the client does. */
  public static final class Program {
    private Program() {}

    /** Connects, keeps a key, gives up two waits, loses a key with its server, and closes. */
    public static void run(String address, AutoCloseable server) throws Exception {
      try (TicketingClient client = TicketingClient.create(address)) {
        client.inspect("k");
        // Before any hold, which loads some of the same classes outside the lock.
        client.acquire("plain", Duration.ofSeconds(10), Options.defaults().lease(Duration.ofSeconds(60))).close();
        client.hold("released").close();
        client.hold("kept").keepFor(Duration.ofSeconds(60));
        failToHold(client, "kept");
        CountDownLatch told = new CountDownLatch(1);
        client.hold("k", Options.defaults().lease(Duration.ofSeconds(3)).onLost(told::countDown));
        server.close();
        told.await();
        failToHold(client, "unreachable");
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
  }
}

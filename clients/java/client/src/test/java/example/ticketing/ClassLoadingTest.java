package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.lang.management.ManagementFactory;
import java.lang.management.MonitorInfo;
import java.lang.management.ThreadInfo;
import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A class loader shares its locks with virtual threads, so it must not run under the engine's lock (see Pinning). */
class ClassLoadingTest {
  @Test
  void noClassIsReadUnderTheEnginesLock() throws Exception {
    List<String> late = new CopyOnWriteArrayList<>();
    URL[] path = {locationOf(Engine.class), locationOf(Program.class)};
    try (var loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader()) {
      @Override
      protected Class<?> findClass(String name) throws ClassNotFoundException {
        if (holdsTheEnginesLock()) {
          late.add(name);
        }
        return super.findClass(name);
      }
    }) {
      ((Callable<?>) loader.loadClass(Program.class.getName()).getConstructor().newInstance()).call();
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

  /** Connects, keeps a key, loses another with its server, and closes. */
  public static final class Program implements Callable<Void> {
    @Override
    public Void call() throws Exception {
      try (Server server = new Server("MAX_HOLD=1h")) {
        TicketingClient client = server.client();
        CountDownLatch told = new CountDownLatch(1);
        client.inspect("k");
        client.hold("kept").keepFor(Duration.ofSeconds(60));
        client.hold("k", Options.defaults().lease(Duration.ofSeconds(3)).onLost(told::countDown));
        server.kill();
        told.await();
      }
      return null;
    }
  }
}

package example.ticketing.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import example.ticketing.FencedLock;
import example.ticketing.Server;
import example.ticketing.TicketingClient;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.integration.leader.event.AbstractLeaderEvent;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.locks.LockRegistry;

/** Runs the example of docs/guide/schedulers.md. */
class SpringIntegrationTest {
  @Test
  void registryLocksAndLeadershipPassesOn(@TempDir Path dir) throws Exception {
    String guide = Files.readString(Path.of("../../../docs/guide/schedulers.md"));
    Path source = Files.writeString(dir.resolve("Locks.java"), guide.split("```java\n")[1].split("```")[0]);
    assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-proc:none", source.toString()));
    try (var loader = new URLClassLoader(new URL[] {dir.toUri().toURL()}, getClass().getClassLoader());
        Server server = new Server("MAX_HOLD=1h");
        Instance first = new Instance(loader, server.client())) {
      TicketingClient observer = server.client();
      assertInstanceOf(OnGrantedEvent.class, first.events.take());
      try (Instance second = new Instance(loader, server.client())) {
        Server.until(() -> observer.inspect("spring/poller").waiters() == 1);
        LockRegistry<?> registry = second.context.getBean(LockRegistry.class);
        registry.executeLocked("order 7", () -> assertEquals(1, observer.inspect("spring/order%207").holders()));
        assertFalse(registry.obtain("poller").tryLock());

        first.client.close(); // loses the lock, so that Spring's unlock fails
        assertInstanceOf(OnRevokedEvent.class, first.events.take());
        observer.release("spring/poller", first.token.get()); // instead of waiting for the lease to expire
        assertInstanceOf(OnGrantedEvent.class, second.events.take());
      }
      Server.until(() -> observer.inspect("spring/poller").holders() == 0);
    }
  }

  private static final class Instance implements AutoCloseable {
    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    private final BlockingQueue<AbstractLeaderEvent> events = new LinkedBlockingQueue<>();
    private final CompletableFuture<Long> token = new CompletableFuture<>();
    private final TicketingClient client;

    Instance(ClassLoader loader, TicketingClient client) throws ClassNotFoundException {
      this.client = client;
      context.setClassLoader(loader);
      context.registerBean(TicketingClient.class, () -> client);
      context.register(loader.loadClass("Locks"));
      context.addApplicationListener(event -> {
        if (event instanceof OnGrantedEvent) { // on the thread that has locked
          token.complete(((FencedLock) context.getBean(LockRegistry.class).obtain("poller")).token());
        }
        if (event instanceof AbstractLeaderEvent change) {
          events.add(change);
        }
      });
      context.refresh();
    }

    @Override
    public void close() {
      context.close();
    }
  }
}

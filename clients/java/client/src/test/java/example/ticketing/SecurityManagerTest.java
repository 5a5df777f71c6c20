package example.ticketing;

import java.nio.file.Path;
import java.security.Permission;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.condition.JRE;
import org.junit.jupiter.api.io.TempDir;

/** Java 24 has removed the security manager. */
@EnabledForJreRange(max = JRE.JAVA_21)
class SecurityManagerTest extends Rig {
  @Test
  void aHoldNeedsNoPermissionToSetAClassLoader(@TempDir Path dir) throws Exception {
    ChildJvm.run(List.of(ChildJvm.JAVA, "-Djava.security.manager=allow"), Program.class, server, Program.HOLD, dir);
  }

  enum Program {
    HOLD;

    @SuppressWarnings("removal")
    public static void main(String[] args) throws InterruptedException {
      Permission denied = new RuntimePermission("setContextClassLoader");
      System.setSecurityManager(new SecurityManager() {
        @Override
        public void checkPermission(Permission wanted) {
          if (denied.equals(wanted)) {
            throw new SecurityException(wanted.toString());
          }
        }
      });
      try (TicketingClient client = TicketingClient.create(args[0])) {
        client.hold("k").close();
      }
      if (!Threads.create("test", () -> { }).isDaemon()) {
        throw new AssertionError("the client's threads would keep the JVM alive");
      }
    }
  }
}

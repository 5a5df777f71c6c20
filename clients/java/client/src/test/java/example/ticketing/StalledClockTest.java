package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;

/** A jump of the wall clock makes Clock open a file, which can wait for other threads. A mere stall must not. */
@EnabledOnOs(OS.LINUX)
class StalledClockTest extends Rig {
  enum Signal { STOP }

  @Test
  void aStallIsNoJumpOfTheWallClock(@TempDir Path dir) throws Exception {
    ChildJvm.run(List.of(ChildJvm.JAVA), StalledClockTest.class, server, Signal.STOP, dir);
  }

  public static void main(String[] args) throws Exception {
    Clock.now();
    Clock.now(); // corrects the first reading, if that has stalled
    long before = ClockTest.readWallOffset();
    String stalls = "for i in $(seq 20); do sleep 0.02; kill -$0 $PPID; sleep 0.08; kill -CONT $PPID; done";
    Process shell = new ProcessBuilder("sh", "-c", stalls, args[1]).start();
    while (shell.isAlive()) {
      Clock.now();
    }
    assertEquals(0, shell.exitValue());
    assertEquals(before, ClockTest.readWallOffset());
  }
}

package example.ticketing;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/**
 * How Java's ways to stop a program end the doubt and the keep of a scheduled job (client-rules.md §13). The
 * conformance kit has the rest. Each lease here outlasts the test's timeout, so a wait for its end fails the test.
 */
class ScheduledJobTest extends Rig {
  private static final Options JOB = Options.defaults().lease(ofSeconds(250)).keep(ofMinutes(10));
  private static final int TERMINATED = 128 + 15;

  private final List<Process> programs = new ArrayList<>();

  @AfterEach
  void kill() {
    programs.forEach(Process::destroyForcibly);
  }

  @Test
  void anInterruptEndsADoubt() throws Exception {
    killARunner();
    Task<Boolean> job = new Task<>(() -> client.tryHold("k", JOB, ticket -> fail("the work has run")));
    awaitWaiters(1);
    job.thread.interrupt();
    assertInstanceOf(InterruptedException.class, job.failure());
    awaitWaiters(0);
  }

  @Test
  void aShutdownHookThatOnlyWaitsEndsADoubt() throws Exception {
    killARunner();
    Process program = start();
    awaitWaiters(1);
    program.toHandle().destroy();
    assertEndsWith(program, "NotExecutedException");
  }

  @Test
  void aShutdownHookThatOnlyWaitsEndsAKeep() throws Exception {
    Process program = startRunner();
    server.kill();
    program.getOutputStream().close();
    program.toHandle().destroy();
    assertEndsWith(program, "ReleaseException");
  }

  @Test
  void anInterruptEndsAKeepAfterItsRound() throws Exception {
    CountDownLatch killed = new CountDownLatch(1);
    Task<Boolean> job = new Task<>(() -> {
      assertThrows(ReleaseException.class, () -> client.tryHold("k", JOB.keep(ofMillis(1)), ticket -> {
        server.kill();
        Thread.sleep(2);
        killed.countDown();
      }));
      return Thread.interrupted();
    });
    killed.await();
    assertThrows(TimeoutException.class, () -> job.get(6, TimeUnit.SECONDS)); // a round takes 5 s
    job.thread.interrupt();
    assertTrue(job.get(), "the interrupt is cleared");
  }

  @Test
  void theKeepOfInterruptedWorkDoesNotWaitForTheLease() {
    assertThrows(ReleaseException.class, () -> client.tryHold("k", JOB, ticket -> {
      server.kill();
      Thread.currentThread().interrupt();
      assertThrows(IndeterminateException.class, () -> ticket.keepFor(ZERO));
    }));
    assertTrue(Thread.interrupted(), "the interrupt is cleared");
  }

  /** Whole seconds then fall short of the keep time. Any other lock would be released by a timer, with no keep. */
  @Test
  void aKeepAsLongAsMaxHoldIsSent() throws Exception {
    try (Server strict = new Server("MAX_HOLD=100s")) {
      TicketingClient own = strict.client();
      assertTrue(own.tryHold("k", JOB.keep(ofSeconds(100)), ticket -> Thread.sleep(10)));
      assertTrue(own.inspect("k").kept(), "the key is not kept");
      assertFalse(own.tryHold("k", JOB.keep(ofSeconds(100)), ticket -> fail("the work has run again")));
    }
  }

  private Process start() throws IOException {
    var builder = new ProcessBuilder(ChildJvm.JAVA, "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp",
        System.getProperty("java.class.path"), Program.class.getName(), server.address);
    programs.add(builder.redirectError(ProcessBuilder.Redirect.INHERIT).start());
    return programs.getLast();
  }

  private Process startRunner() throws IOException {
    Process program = start();
    assertEquals("working", program.inputReader().readLine());
    return program;
  }

  private void killARunner() throws IOException, InterruptedException {
    startRunner().toHandle().destroyForcibly();
    programs.getLast().waitFor();
  }

  private static void assertEndsWith(Process program, String exception) throws IOException, InterruptedException {
    assertEquals(exception, program.inputReader().readLine());
    assertEquals(TERMINATED, program.waitFor());
  }

  /** Runs the job until its input ends, and prints its exception. Its shutdown hook waits for that. */
  static final class Program {
    private Program() {}

    static void main(String[] arguments) throws Exception {
      CountDownLatch ended = new CountDownLatch(1);
      Runtime.getRuntime().addShutdownHook(new Thread(() -> {
        try {
          ended.await();
        } catch (InterruptedException e) {
          throw new AssertionError(e);
        }
      }));
      try {
        TicketingClient.create(arguments[0]).tryHold("k", JOB, ticket -> {
          System.out.println("working");
          System.in.readAllBytes();
        });
      } catch (TicketingException e) {
        System.out.println(e.getClass().getSimpleName());
      } finally {
        ended.countDown();
      }
      new CountDownLatch(1).await(); // only the signal ends the program
    }
  }
}

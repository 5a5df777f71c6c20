package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.ExitingProgram.Caller;
import example.ticketing.ExitingProgram.Form;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.spi.ToolProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Work that calls System.exit lets the JVM exit. Its key stays locked, because its threads run until the halt. */
class ExitTest extends Rig {
  private static final int SHORT_LEASE = 6; // seconds

  private Process program;
  private String classPath = System.getProperty("java.class.path");
  private boolean brokenLog;

  @AfterEach
  void kill() {
    program.descendants().forEach(ProcessHandle::destroyForcibly);
    program.destroyForcibly();
  }

  @Test
  void inACandidate() throws Exception {
    start(Form.CANDIDATE, Caller.WORK, 250);
    awaitLine("System.exit");
    assertExitsWithoutRelease(3);
  }

  @Test
  void inACandidateAfterSigterm() throws Exception {
    start(Form.CANDIDATE, Caller.STOPPED_WORK, 250);
    awaitLine("working");
    program.toHandle().destroy();
    assertExitsWithoutRelease(128 + 15);
  }

  @Test
  void inHold() throws Exception {
    start(Form.HOLD, Caller.WORK, 250);
    assertExitsWithoutRelease(3);
  }

  @Test
  void inLeadThatTheHookInterrupts() throws Exception {
    start(Form.INTERRUPTED_LEAD, Caller.WORK, 250);
    assertExitsWithoutRelease(3);
  }

  @Test
  void inLeadWhoseClientTheHookCloses() throws Exception {
    start(Form.CLOSED_LEAD, Caller.WORK, 250);
    assertExitsWithoutRelease(3);
  }

  @Test
  void aSlowHookOverlapsNoSuccessorOfACandidate() throws Exception {
    assertKeyIsKeptUntilTheHalt(Form.CANDIDATE, "outer", "inner");
  }

  @Test
  void aSlowHookOverlapsNoSuccessorOfAWorker() throws Exception {
    assertKeyIsKeptUntilTheHalt(Form.SPREAD, "outer", "inner");
  }

  @Test
  void aSlowHookOverlapsNoSuccessorOfLead() throws Exception {
    assertKeyIsKeptUntilTheHalt(Form.INTERRUPTED_LEAD, "outer", "inner");
  }

  @Test
  void aSlowHookOverlapsNoSuccessorOfNestedLeads() throws Exception {
    assertKeyIsKeptUntilTheHalt(Form.NESTED_LEAD, "outer", "middle", "inner");
  }

  @Test
  void aLockAroundACandidateSurvivesTheCloseWhileAChildRuns() throws Exception {
    start(Form.STOPPED_CANDIDATE, Caller.WORK_WITH_CHILD, SHORT_LEASE);
    awaitLine("held after close");
    assertKeyOutlastsItsLease();
    assertEquals(1, other.inspect("outer").holders());
  }

  @Test
  void aChildProcessOverlapsNoSuccessorOfACandidate() throws Exception {
    assertExitAwaitsTheChild(Form.CANDIDATE);
  }

  @Test
  void aChildProcessOverlapsNoSuccessorOfLead() throws Exception {
    assertExitAwaitsTheChild(Form.INTERRUPTED_LEAD);
  }

  @Test
  void aJobOfTheCandidatesCreatorStillKeepsItsKey() throws Exception {
    start(Form.CANDIDATE_AND_KEEP, Caller.WORK, 250);
    assertExitsWithoutRelease(3);
    assertTrue(other.inspect("daily").kept());
  }

  @Test
  void exitOfAnotherThreadWaitsForTheWorkAndReleases() throws Exception {
    start(Form.CANDIDATE, Caller.BYSTANDER, SHORT_LEASE);
    awaitLine("still waits for its work");
    assertExitAwaitsTheWork(3);
  }

  @Test
  void sigtermWaitsForTheStepsOfAWorkerAndReleases() throws Exception {
    start(Form.SPREAD, Caller.NOBODY, SHORT_LEASE);
    awaitLine("working");
    program.toHandle().destroy();
    assertExitAwaitsTheWork(128 + 15);
  }

  @Test
  void sigtermWaitsForTheWorkAlthoughTheJarWasOverwritten(@TempDir Path dir) throws Exception {
    Path jar = dir.resolve("app.jar");
    classPath = jar.toString();
    assertEquals(0, ToolProvider.findFirst("jar").orElseThrow().run(System.out, System.err,
        "cfM", classPath, "-C", "target/classes", ".", "-C", "target/test-classes", "."));
    start(Form.CANDIDATE, Caller.NOBODY, SHORT_LEASE);
    awaitLine("working");
    Files.writeString(jar, "another version"); // in place, as cp does
    program.toHandle().destroy();
    assertExitAwaitsTheWork(128 + 15);
    assertEquals(List.of(), program.inputReader().lines().filter(line -> line.contains("Error")).toList());
  }

  @Test
  void aBrokenLoggerNeitherReleasesTheKeyNorBlocksTheExit() throws Exception {
    brokenLog = true;
    start(Form.CANDIDATE, Caller.WORK, 250);
    awaitLine("the logger has failed");
    assertExitsWithoutRelease(3);
  }

  private void start(Form form, Caller caller, int leaseSeconds) throws IOException {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    var builder = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", classPath, "-DbrokenLog=" + brokenLog,
        ExitingProgram.class.getName(), server.address, form.name(), caller.name(), Integer.toString(leaseSeconds));
    program = builder.redirectErrorStream(true).start();
  }

  private void awaitLine(String text) {
    assertTrue(program.inputReader().lines().anyMatch(line -> line.contains(text)), "no line has: " + text);
  }

  private void assertKeyIsKeptUntilTheHalt(Form form, String... nestedKeys) throws IOException, InterruptedException {
    start(form, Caller.WORK, SHORT_LEASE);
    awaitLine("held after close: work false, other false");
    assertKeyOutlastsItsLease();
    for (String key : nestedKeys) {
      assertEquals(1, other.inspect(key).holders(), key);
    }
    program.getOutputStream().close();
    assertEquals(3, program.waitFor());
    Server.until(() -> holders() == 0);
  }

  private void assertExitAwaitsTheWork(int code) throws IOException, InterruptedException {
    assertKeyOutlastsItsLease();
    program.getOutputStream().close();
    assertEquals(code, program.waitFor());
    assertEquals(0, holders());
  }

  private void assertExitAwaitsTheChild(Form form) throws IOException, InterruptedException {
    start(form, Caller.WORK_WITH_CHILD, SHORT_LEASE);
    program.getOutputStream().close();
    awaitLine("System.exit");
    assertKeyOutlastsItsLease();
    ProcessHandle child = program.children().findAny().orElseThrow();
    awaitLine("ticketing: the JVM exits once its child processes have exited");
    child.children().forEach(ProcessHandle::destroy);
    assertTrue(program.inputReader().lines().noneMatch(line -> line.contains("child processes")), "a second warning");
    assertEquals(3, program.waitFor());
  }

  private void assertKeyOutlastsItsLease() {
    Options waiting = LONG.waitUpTo(Duration.ofSeconds(SHORT_LEASE + 3));
    assertThrows(WaitTimeoutException.class, () -> other.hold("k", waiting, ticket -> { }));
  }

  private void assertExitsWithoutRelease(int code) throws IOException, InterruptedException {
    awaitLine("held after close");
    program.outputWriter().write("the work's thread runs\n");
    program.outputWriter().flush();
    awaitLine("the work's thread runs");
    program.outputWriter().close();
    assertEquals(code, program.waitFor());
    assertEquals(1, holders());
  }
}

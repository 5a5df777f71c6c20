package example.ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** Monotonic nanoseconds that, on Linux, include time spent in suspend (§2.11). */
final class Clock {
  static final long MILLISECOND = 1_000_000;
  static final long SECOND = 1000 * MILLISECOND;

  private static final long UPTIME_RESOLUTION = 10 * MILLISECOND;
  private static final long START = System.nanoTime();
  private static final long START_UPTIME = uptime();
  private static volatile long wallOffset; // wall clock minus running time, at the last measureSuspend
  private static volatile long suspended; // total time in suspend so far, rounded up

  private Clock() {}

  /**
   * System.nanoTime stops during suspend. /proc/uptime does not, but is slow to read, so it is consulted only when
   * the wall clock has jumped relative to nanoTime.
   */
  static long now() {
    long running = System.nanoTime() - START;
    long offset = System.currentTimeMillis() * MILLISECOND - running;
    if (Math.abs(offset - wallOffset) > 5 * UPTIME_RESOLUTION) {
      measureSuspend(offset);
    }
    return running + suspended;
  }

  static long ceilDiv(long nanos, long unit) {
    return Math.max(0, nanos + unit - 1) / unit;
  }

  private static synchronized void measureSuspend(long offset) {
    long missed = uptime() - START_UPTIME - (System.nanoTime() - START);
    if (START_UPTIME > 0 && missed > suspended + UPTIME_RESOLUTION) {
      suspended = missed + UPTIME_RESOLUTION;
    }
    wallOffset = offset;
  }

  /** Nanoseconds since boot, or 0 if unknown. */
  private static long uptime() {
    try {
      return (long) (Double.parseDouble(Files.readString(Path.of("/proc/uptime")).split(" ")[0]) * SECOND);
    } catch (IOException | NumberFormatException notLinux) {
      return 0;
    }
  }
}

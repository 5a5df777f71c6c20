package example.ticketing;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.lang.reflect.Field;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/** Models a native image whose classes were initialized on its build host, with that host's clocks. */
class NativeImageTest extends Rig {
  enum BuildHost { MORE_UPTIME, LESS_UPTIME }

  @ParameterizedTest
  @EnumSource
  void connectsAndRenews(BuildHost host, @TempDir Path dir) throws Exception {
    ChildJvm.run(List.of(ChildJvm.JAVA), NativeImageTest.class, server, host, dir);
  }

  public static void main(String[] args) throws Exception {
    long difference = Duration.ofDays(BuildHost.valueOf(args[1]) == BuildHost.MORE_UPTIME ? 1000 : -1000).toNanos();
    List<Field> readings =
        Stream.of(Clock.class.getDeclaredFields()).filter(field -> field.getName().startsWith("START")).toList();
    assertFalse(readings.isEmpty());
    for (Field reading : readings) {
      reading.setAccessible(true);
      overwrite(reading, reading.getLong(null) + difference);
    }
    try (TicketingClient client = TicketingClient.create(args[0]);
        Ticket ticket = client.hold("k", SHORT.waitUpTo(Duration.ofSeconds(30)))) {
      awaitRenewal(ticket);
    }
  }

  /** Only Unsafe can change a static final field. Reflection avoids the compiler's warning. */
  private static void overwrite(Field constant, long value) throws ReflectiveOperationException {
    Class<?> type = Class.forName("sun.misc.Unsafe");
    Field instance = type.getDeclaredField("theUnsafe");
    instance.setAccessible(true);
    Object unsafe = instance.get(null);
    Object base = type.getMethod("staticFieldBase", Field.class).invoke(unsafe, constant);
    Object offset = type.getMethod("staticFieldOffset", Field.class).invoke(unsafe, constant);
    type.getMethod("putLong", Object.class, long.class, long.class).invoke(unsafe, base, offset, value);
  }
}

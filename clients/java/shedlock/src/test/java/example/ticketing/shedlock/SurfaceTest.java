package example.ticketing.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.ticketing.TicketingClient;
import java.lang.reflect.Member;
import java.lang.reflect.Modifier;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The released API of both modules stays: each line of surface.txt still holds. Additions pass. */
class SurfaceTest {
  private static final Path BASELINE = Path.of("../surface.txt");

  private final Set<String> facts = new TreeSet<>();

  @Test
  void releasedApiStays() throws Exception {
    addPackageOf(TicketingClient.class);
    addPackageOf(TicketingLockProvider.class);
    if (!System.getenv().getOrDefault("TEST_BASELINE", "").isEmpty()) {
      Files.write(BASELINE, facts);
    }
    List<String> released = Files.readAllLines(BASELINE);
    assertTrue(released.contains("FencedLock is a java.util.concurrent.locks.Lock"));
    assertEquals(List.of(), released.stream().filter(fact -> !facts.contains(fact)).toList());
  }

  private void addPackageOf(Class<?> known) throws Exception {
    Path source = Path.of(known.getProtectionDomain().getCodeSource().getLocation().toURI());
    String folder = known.getPackageName().replace('.', '/');
    try (var jar = Files.isDirectory(source) ? null : FileSystems.newFileSystem(source);
        var files = Files.newDirectoryStream(jar == null ? source.resolve(folder) : jar.getPath(folder), "*.class")) {
      for (Path file : files) {
        Class<?> type = Class.forName(known.getPackageName() + "." + file.getFileName().toString().split("\\.")[0]);
        if (Modifier.isPublic(type.getModifiers())) {
          addType(type);
        }
      }
    }
  }

  private void addType(Class<?> type) {
    add(type, "is public");
    if (type.isInterface()) { // a further abstract method would break its implementations
      long count = Stream.of(type.getMethods()).filter(method -> Modifier.isAbstract(method.getModifiers())).count();
      add(type, "has abstract methods: " + count);
    }
    addSupertypes(type, type);
    Stream.of(type.getConstructors()).forEach(each -> addMember(each, each.toGenericString()));
    Stream.of(type.getDeclaredMethods()).forEach(each -> addMember(each, each.toGenericString()));
    Stream.of(type.getDeclaredFields()).forEach(each -> addMember(each, each.toGenericString()));
  }

  private void addSupertypes(Class<?> type, Class<?> of) {
    Stream.concat(Stream.ofNullable(of.getSuperclass()), Stream.of(of.getInterfaces()))
        .filter(parent -> parent != Object.class).forEach(parent -> {
          add(type, "is a " + parent.getName());
          addSupertypes(type, parent);
        });
  }

  private void addMember(Member member, String signature) {
    if (Modifier.isPublic(member.getModifiers()) && !member.isSynthetic()) {
      String owner = member.getDeclaringClass().getName() + ".";
      add(member.getDeclaringClass(), "has " + signature.replace(owner, "").replaceAll("\\b(public|final) ", ""));
    }
  }

  private void add(Class<?> type, String fact) {
    facts.add((type.getName() + " " + fact).replace("example.ticketing.", "").replace("java.lang.", ""));
  }
}

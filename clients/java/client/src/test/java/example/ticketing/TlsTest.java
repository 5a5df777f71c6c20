package example.ticketing;

import static example.ticketing.Rig.LONG;
import static example.ticketing.Rig.assertSays;
import static java.nio.charset.StandardCharsets.UTF_16BE;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;

import java.io.ByteArrayInputStream;
import java.net.InetSocketAddress;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Mutual TLS with the files that ticketing certs writes. */
class TlsTest {
  @TempDir
  Path dir;
  private Path ca;
  private Path cert;
  private Path key;
  private Server server;

  @BeforeEach
  void start() throws Exception {
    var certs = new ProcessBuilder(Server.PROGRAM, "certs", "--dir=" + dir, "--server=s=127.0.0.1", "--client=c");
    assertEquals(0, certs.start().waitFor());
    ca = dir.resolve("clients-ca.crt");
    cert = dir.resolve("c-client.crt");
    key = dir.resolve("c-client.key");
    server = new Server("MAX_HOLD=1h", "TLS_CERT_FILE=" + dir.resolve("s-server.crt"),
        "TLS_KEY_FILE=" + dir.resolve("s-server.key"), "TLS_CLIENT_CA_FILE=" + ca);
  }

  @AfterEach
  void stop() {
    server.close();
  }

  @Test
  void filesWorkHoweverTheyWereSavedOrJoined() throws Exception {
    lock(builder().tls(ca, cert, key));
    for (Charset charset : List.of(UTF_8, UTF_16LE, UTF_16BE)) {
      for (String mark : charset == UTF_8 ? List.of("", "\ufeff") : List.of("\ufeff")) {
        String joined = "";
        for (Path each : List.of(cert, key, ca)) {
          joined += mark + Files.readString(each).strip().replace("\n", "\r\n");
        }
        Path all = Files.writeString(dir.resolve("all.pem"), joined, charset);
        lock(builder().tls(all, all, all));
      }
    }
    byte[] der = Base64.getMimeDecoder().decode(Files.readString(ca).split("-----")[2]);
    lock(builder().tls(Files.write(dir.resolve("ca.der"), der), cert, key));
  }

  @Test
  void chainMayBeOutOfOrderOrHaveOtherCertificates() throws Exception {
    String own = Files.readString(cert);
    String root = Files.readString(ca);
    String other = Files.readString(dir.resolve("s-server.crt"));
    for (String chain : List.of(own + other + root, own + root + root, own + own, "#" + other + own)) {
      lock(builder().tls(ca, Files.writeString(dir.resolve("chain.crt"), chain), key));
    }
  }

  @Test
  void formsThatTheCommandDoesNotReadKeepWorking() throws Exception {
    var factory = CertificateFactory.getInstance("X.509");
    var root = factory.generateCertificate(new ByteArrayInputStream(Files.readAllBytes(ca)));
    byte[] pkcs7 = factory.generateCertPath(List.of(root)).getEncoded("PKCS7");
    lock(builder().tls(Files.write(dir.resolve("ca.p7b"), pkcs7), cert, key));
    String pem = Files.readString(ca);
    // As openssl x509 -addtrust serverAuth writes it.
    String trustSettings = "300c300a06082b06010505070301";
    byte[] trusted = HexFormat.of().parseHex(HexFormat.of().formatHex(root.getEncoded()) + trustSettings);
    for (String text : List.of(block("TRUSTED CERTIFICATE", trusted), pem.replace("CERT", "X509 CERT"),
        block("PKCS7", pkcs7))) {
      lock(builder().tls(Files.writeString(dir.resolve("other.pem"), text), cert, key));
      lock(builder().tls(Files.writeString(dir.resolve("marked.pem"), "\ufeff" + text), cert, key));
    }
  }

  private static String block(String label, byte[] der) {
    return "-----BEGIN %s-----\n%s\n-----END %1$s-----\n".formatted(label, Base64.getMimeEncoder().encodeToString(der));
  }

  @Test
  void otherBlocksAreNoCertificates() throws Exception {
    String retired = Files.readString(ca).replace("CERT", "RETIRED CERT");
    for (Path file : List.of(key, Files.writeString(dir.resolve("retired.pem"), retired))) {
      assertSays("has no PEM certificate", assertThrows(IllegalArgumentException.class, () -> builder().tls(file)));
    }
  }

  @Test
  void damagedCertificateNamesItsFile() throws Exception {
    String end = "\n-----END CERTIFICATE-----\n";
    for (String rest : List.of("AAAA" + end, "AAA" + end, "AA!A" + end, "AAAA\n")) {
      String damaged = "-----BEGIN CERTIFICATE-----\n" + rest;
      for (String label : List.of("CERT", "X509 CERT", "TRUSTED CERT")) {
        String text = (damaged + Files.readString(ca)).replace(" CERT", " " + label);
        Path file = Files.writeString(dir.resolve("damaged.pem"), text);
        assertSays("damaged.pem", assertThrows(IllegalArgumentException.class, () -> builder().tls(file, cert, key)));
      }
    }
  }

  @Test
  void keyMayHaveTheOlderEncoding() throws Exception {
    byte[] pkcs8 = Base64.getMimeDecoder().decode(Files.readString(key).split("-----")[2]);
    String sec1 = Base64.getEncoder().encodeToString(Arrays.copyOfRange(pkcs8, 29, pkcs8.length));
    Files.writeString(key, "-----BEGIN EC PRIVATE KEY-----\n" + sec1 + "\n-----END EC PRIVATE KEY-----\n");
    lock(builder().tls(ca, cert, key));
  }

  @Test
  void wrongFilesAreNamed() {
    assertSays("s-server.key is not the key",
        assertThrows(IllegalArgumentException.class, () -> builder().tls(ca, cert, dir.resolve("s-server.key"))));
    assertSays("c-client.crt has no unencrypted",
        assertThrows(IllegalArgumentException.class, () -> builder().tls(ca, cert, cert)));
    assertSays("c-client.key", assertThrows(IllegalArgumentException.class, () -> builder().tls(ca, key, key)));
  }

  @Test
  void missingCertificateEndsAWaitWithoutALimit() {
    try (var client = builder().tls(ca).build()) {
      assertSays("client certificate", assertThrowsExactly(NotExecutedException.class, client.getLock("k")::lock));
      assertThrowsExactly(NotExecutedException.class, () -> client.lead("k", null));
    }
  }

  @Test
  void refusalIsLoggedWhileAnotherAddressIsDown() {
    try (Log log = new Log(); var client = TicketingClient.builder(server.address, "127.0.0.1:1").tls(ca).build()) {
      new Task<>(() -> client.hold("k", LONG));
      log.await(server.address + ".*client certificate; still trying");
    }
  }

  @Test
  void callerNeverReads() {
    var tls = new CertificateFiles(ca, cert, key).newTls();
    InboxTest.assertNeverReads(new Settings(List.of(server.address), Secrets.of(null), tls, null));
  }

  @Test
  void onlyChangedFilesCostAContext() throws Exception {
    InetSocketAddress remote = Settings.parseAddress(server.address);
    Tls tls = new CertificateFiles(ca, cert, key).newTls();
    SSLContext first = tls.pick(remote);
    Files.delete(ca);
    Files.write(cert, Files.readAllBytes(cert));
    tls.refresh(warning -> { });
    assertSame(first, tls.pick(remote));
    Files.writeString(cert, Files.readString(cert) + "\n");
    Server.until(() -> {
      tls.refresh(warning -> { });
      return tls.pick(remote) != first;
    });
  }

  @Test
  void slowReadServesALaterConnection() {
    InetSocketAddress remote = Settings.parseAddress(server.address);
    SSLContext first = Pem.context(Pem.trust(ca), null);
    var read = new CompletableFuture<SSLContext>();
    Tls tls = new Tls(first, read::get);
    List<String> warnings = new ArrayList<>();
    tls.refresh(warnings::add);
    tls.refresh(warnings::add);
    assertSame(first, tls.pick(remote));
    assertEquals(List.of("cannot read the certificate; using the last one: no result after 250 ms"), warnings);
    read.complete(Pem.context(Pem.trust(ca), null));
    Server.until(() -> {
      tls.refresh(warnings::add);
      return tls.pick(remote) == read.join();
    });
  }

  private TicketingClient.Builder builder() {
    return TicketingClient.builder(server.address);
  }

  private static void lock(TicketingClient.Builder builder) throws InterruptedException {
    try (var client = builder.build()) {
      client.hold("k", LONG).close();
    }
  }
}

package example.ticketing;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;

/** The files of mutual TLS. The certificate and its key can be read again; the CA file is read once (§4.4). */
final class CertificateFiles {
  private final PemFile certFile;
  private final PemFile keyFile;
  private final boolean rereadable; // a pipe can be read only once
  private final TrustManager[] trust;
  private volatile Loaded loaded; // shared by the clients of one builder

  private record Loaded(Pem.Pair pair, SSLContext context) {}

  CertificateFiles(Path caFile, Path certFile, Path keyFile) {
    this(new PemFile.Given(caFile), new PemFile.Given(certFile), new PemFile.Given(keyFile));
  }

  CertificateFiles(PemFile caFile, PemFile certFile, PemFile keyFile) {
    this.certFile = certFile;
    this.keyFile = keyFile;
    rereadable = areRegular();
    Pem.Pair pair = Pem.pair(certFile, keyFile, null);
    trust = Pem.trust(caFile);
    loaded = new Loaded(pair, Pem.context(trust, pair.managers()));
  }

  Tls newTls() {
    return new Tls(loaded.context(), rereadable ? this::reread : null);
  }

  private SSLContext reread() {
    if (!areRegular()) {
      throw new IllegalArgumentException(certFile + " or " + keyFile + " is missing, or no longer a regular file");
    }
    Loaded last = loaded;
    Pem.Pair pair = Pem.pair(certFile, keyFile, last.pair());
    if (pair == last.pair()) {
      return last.context();
    }
    try {
      pair.leaf().checkValidity();
    } catch (CertificateException e) {
      throw new IllegalArgumentException(certFile + " is not valid now: " + e.getMessage(), e);
    }
    loaded = new Loaded(pair, Pem.context(trust, pair.managers()));
    return loaded.context();
  }

  private boolean areRegular() {
    return Files.isRegularFile(certFile.path()) && Files.isRegularFile(keyFile.path());
  }
}

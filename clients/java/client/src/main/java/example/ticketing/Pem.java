package example.ticketing;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.InvalidKeyException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Security;
import java.security.Signature;
import java.security.SignatureException;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/**
 * Builds an SSLContext from certificate and key files. Like the {@code ticketing} command, it accepts concatenated
 * files, so that the same files work for both.
 */
final class Pem {
  private static final Map<String, String> SIGNATURES = Map.of("EC", "SHA256withECDSA", "RSA", "SHA256withRSA");
  private static final String ANY_CERTIFICATE = "(X509 |TRUSTED )?CERTIFICATE"; // a pattern for labels
  private static final int DER_SEQUENCE = 0x30;
  private static final char[] NO_PASSWORD = {};

  private Pem() {}

  /** A client's certificate and key, with the contents of their files. */
  record Pair(byte[] certBytes, byte[] keyBytes, X509Certificate leaf, KeyManager[] managers) {}

  /** The identity is null for a client without a certificate. */
  static SSLContext context(TrustManager[] trust, KeyManager[] identity) {
    try {
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(identity, trust, null);
      return context;
    } catch (GeneralSecurityException e) {
      throw new IllegalArgumentException("cannot create a TLS context: " + e, e);
    }
  }

  /** Reads a pair. If the files are unchanged since last, which may be null, it returns that object. */
  static Pair pair(PemFile certFile, PemFile keyFile, Pair last) {
    try {
      byte[] certBytes = certFile.read();
      byte[] keyBytes = keyFile.read();
      if (last != null && Arrays.equals(certBytes, last.certBytes()) && Arrays.equals(keyBytes, last.keyBytes())) {
        return last;
      }
      List<Certificate> chain = certificates(certFile, certBytes, true);
      PrivateKey key = parseKey(keyFile, keyBytes, chain.get(0).getPublicKey());
      if (key == null) {
        throw new IllegalArgumentException(keyFile + " is not the key of the first certificate in " + certFile);
      }
      KeyStore store = emptyStore();
      store.setKeyEntry("client", key, NO_PASSWORD, chain.toArray(Certificate[]::new));
      KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
      keys.init(store, NO_PASSWORD);
      return new Pair(certBytes, keyBytes, (X509Certificate) chain.get(0), keys.getKeyManagers());
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException(
          "cannot read a client certificate from " + certFile + " and its key from " + keyFile + ": " + e, e);
    }
  }

  static TrustManager[] trust(Path caFile) {
    return trust(new PemFile.Given(caFile));
  }

  static TrustManager[] trust(PemFile caFile) {
    try {
      KeyStore store = emptyStore();
      for (Certificate certificate : certificates(caFile, caFile.read(), false)) {
        store.setCertificateEntry("ca" + store.size(), certificate);
      }
      TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      return trust.getTrustManagers();
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException("cannot read CA certificates from " + caFile + ": " + e, e);
    }
  }

  /** Prefers JKS: a PKCS #12 store would reject a chain that is out of order, or has an extra certificate. */
  private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
    KeyStore store = KeyStore.getInstance(Security.getAlgorithms("KeyStore").contains("JKS") ? "JKS"
        : KeyStore.getDefaultType());
    store.load(null, null);
    return store;
  }

  /**
   * Reads the CERTIFICATE blocks, as the command does. A file without one may be PKCS #7 or DER.
   * Blocks with PEM headers are skipped in a CA file, but not in the client's own chain (isChain).
   */
  private static List<Certificate> certificates(PemFile path, byte[] file, boolean isChain)
      throws GeneralSecurityException {
    if (PemBlock.hasDamaged(file, ANY_CERTIFICATE)) {
      throw new IllegalArgumentException(path + " has a certificate that is cut short or is not base64: remove it");
    }
    List<PemBlock> blocks = PemBlock.parse(file).stream().filter(block -> isChain || !block.hasHeaders()).toList();
    CertificateFactory factory = CertificateFactory.getInstance("X.509");
    List<Certificate> found = new ArrayList<>();
    for (PemBlock block : blocks) {
      if (block.label().equals("CERTIFICATE")) {
        found.add(factory.generateCertificate(block.stream()));
      }
    }
    if (found.isEmpty()) { // given the whole text, the factory would take a block of any label for a certificate
      for (PemBlock block : blocks) {
        if (block.label().matches(ANY_CERTIFICATE)) {
          found.add(factory.generateCertificate(block.stream())); // ignores the trust settings that may follow
        } else if (block.label().matches("PKCS ?#?7.*|CMS")) {
          found.addAll(factory.generateCertificates(block.stream()));
        }
      }
    }
    if (found.isEmpty() && file.length > 0 && file[0] == DER_SEQUENCE) {
      found.addAll(factory.generateCertificates(new ByteArrayInputStream(file)));
    }
    if (found.isEmpty()) {
      throw new IllegalArgumentException(path + " has no PEM certificate");
    }
    return found;
  }

  /** Returns the private key that matches publicKey, or null. Labels can be wrong, so both encodings are tried. */
  private static PrivateKey parseKey(PemFile path, byte[] file, PublicKey publicKey) throws GeneralSecurityException {
    List<PemBlock> blocks = PemBlock.parse(file).stream()
        .filter(block -> block.label().matches("(?!ENCRYPTED)(.* )?PRIVATE KEY") && !block.isEncrypted()).toList();
    if (blocks.isEmpty()) {
      throw new IllegalArgumentException(path + " has no unencrypted PEM private key");
    }
    KeyFactory factory = KeyFactory.getInstance(publicKey.getAlgorithm());
    for (PemBlock block : blocks) {
      for (byte[] encoding : List.of(block.bytes(), toPkcs8(block.bytes(), publicKey.getEncoded()))) {
        try {
          PrivateKey key = factory.generatePrivate(new PKCS8EncodedKeySpec(encoding));
          if (match(key, publicKey)) {
            return key;
          }
        } catch (InvalidKeySpecException | InvalidKeyException | SignatureException ignored) {
          // Wrong encoding or algorithm: try the next.
        }
      }
    }
    return null;
  }

  /** Wraps a PKCS #1 or SEC 1 key in PKCS #8, the only encoding Java reads. The public key supplies the algorithm. */
  private static byte[] toPkcs8(byte[] key, byte[] publicKey) {
    // The algorithm follows the outer tag and length. A length byte with its top bit set counts further length bytes.
    int start = publicKey[1] < 0 ? 2 + (publicKey[1] & 0x7f) : 2;
    byte[] algorithm = Arrays.copyOfRange(publicKey, start, start + 2 + publicKey[start + 1]);
    return der(DER_SEQUENCE, der(0x02, new byte[1]), algorithm, der(0x04, key)); // version 0, algorithm, key
  }

  /** Encodes a DER value: tag, length, parts. 0x81 and 0x82 announce a length of one and two bytes. */
  private static byte[] der(int tag, byte[]... parts) {
    var out = new ByteArrayOutputStream();
    int size = Arrays.stream(parts).mapToInt(part -> part.length).sum();
    out.write(tag);
    if (size > 0xff) {
      out.write(0x82);
      out.write(size >> 8);
    } else if (size > 0x7f) {
      out.write(0x81);
    }
    out.write(size);
    Arrays.stream(parts).forEach(out::writeBytes);
    return out.toByteArray();
  }

  private static boolean match(PrivateKey key, PublicKey publicKey) throws GeneralSecurityException {
    Signature signature = Signature.getInstance(SIGNATURES.getOrDefault(key.getAlgorithm(), key.getAlgorithm()));
    signature.initSign(key);
    signature.update((byte) 0);
    byte[] signed = signature.sign();
    signature.initVerify(publicKey);
    signature.update((byte) 0);
    return signature.verify(signed);
  }
}

package example.ticketing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Reads certificate and key files, however an editor has saved or joined them. */
final class Pem {
  private static final Map<String, String> SIGNATURES = Map.of("EC", "SHA256withECDSA", "RSA", "SHA256withRSA");
  private static final char[] NO_PASSWORD = {};

  private Pem() {}

  /** The identity is null for a client without a certificate. */
  static SSLContext context(Path caFile, KeyManager[] identity) {
    try {
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(identity, trusting(caFile), null);
      return context;
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException("cannot read CA certificates from " + caFile + ": " + e, e);
    }
  }

  static KeyManager[] identity(Path certFile, Path keyFile) {
    try {
      List<Certificate> chain = certificates(certFile);
      PublicKey publicKey = chain.get(0).getPublicKey();
      PrivateKey key = KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(readKey(keyFile, publicKey));
      if (!match(key, publicKey)) {
        throw new IllegalArgumentException(keyFile + " is not the key of the first certificate in " + certFile);
      }
      KeyStore store = emptyStore();
      store.setKeyEntry("client", key, NO_PASSWORD, chain.toArray(Certificate[]::new));
      KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
      keys.init(store, NO_PASSWORD);
      return keys.getKeyManagers();
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException(
          "cannot read a client certificate from " + certFile + " and its key from " + keyFile + ": " + e, e);
    }
  }

  private static TrustManager[] trusting(Path caFile) throws IOException, GeneralSecurityException {
    KeyStore store = emptyStore();
    for (Certificate certificate : certificates(caFile)) {
      store.setCertificateEntry("ca" + store.size(), certificate);
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    return trust.getTrustManagers();
  }

  private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
    KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    return store;
  }

  private static List<Certificate> certificates(Path path) throws IOException, GeneralSecurityException {
    byte[] file = Files.readAllBytes(path);
    List<byte[]> blocks = blocks(path, file, "(?:X509 |TRUSTED )?CERTIFICATE");
    CertificateFactory factory = CertificateFactory.getInstance("X.509");
    List<Certificate> found = new ArrayList<>();
    for (byte[] block : blocks) {
      found.add(factory.generateCertificate(new ByteArrayInputStream(block)));
    }
    if (blocks.isEmpty()) { // DER or PKCS #7
      found.addAll(factory.generateCertificates(new ByteArrayInputStream(file)));
    }
    if (found.isEmpty()) {
      throw new IllegalArgumentException(path + " has no PEM certificate");
    }
    return found;
  }

  private static PKCS8EncodedKeySpec readKey(Path path, PublicKey publicKey) throws IOException {
    byte[] file = Files.readAllBytes(path);
    List<byte[]> keys = blocks(path, file, "PRIVATE KEY");
    if (!keys.isEmpty()) {
      return new PKCS8EncodedKeySpec(keys.get(0));
    }
    keys = blocks(path, file, "(?:RSA|EC) PRIVATE KEY");
    if (keys.isEmpty()) {
      throw new IllegalArgumentException(path + " has no unencrypted PEM private key");
    }
    return new PKCS8EncodedKeySpec(toPkcs8(keys.get(0), publicKey.getEncoded()));
  }

  /** Java reads only PKCS #8: a version, the algorithm with which the public key begins, and the older encoding. */
  private static byte[] toPkcs8(byte[] key, byte[] publicKey) {
    int start = publicKey[1] < 0 ? 2 + (publicKey[1] & 0x7f) : 2;
    byte[] algorithm = Arrays.copyOfRange(publicKey, start, start + 2 + publicKey[start + 1]);
    return der(0x30, der(0x02, new byte[1]), algorithm, der(0x04, key));
  }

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

  /** PEM is ASCII, so UTF-16 only adds zero bytes. Byte order marks lie between the blocks. */
  private static List<byte[]> blocks(Path path, byte[] file, String label) {
    String text = new String(file, ISO_8859_1).replace("\0", "");
    try {
      return Pattern.compile("-----BEGIN " + label + "-----([^-]*)-----END ").matcher(text).results()
          .map(block -> Base64.getMimeDecoder().decode(block.group(1))).toList();
    } catch (IllegalArgumentException e) {
      throw new IllegalArgumentException(path + " has a damaged PEM block", e);
    }
  }
}

package example.ticketing.compare;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.concurrent.locks.LockSupport;

/**
 * The benchmark's baseline: a minimal client with one connection and no deadlines, renewals or retries. A lone caller
 * reads its own replies. Several callers park once per request, share a reader thread, and batch writes.
 */
final class BareSocket implements AutoCloseable {
  private static final int BUFFER_BYTES = 16_384;
  /** Each caller has a key of two letters, which spell its index. */
  private static final int KEY_BYTES = 2;
  private static final byte LEASE_SECONDS = 30;

  private final Socket socket;
  private final Caller[] callers;
  private final ByteBuffer input = ByteBuffer.allocate(BUFFER_BYTES).flip();
  /** Unwritten requests. Also guards hasWriter. */
  private final ByteBuffer output = ByteBuffer.allocate(BUFFER_BYTES);
  private boolean hasWriter;
  private volatile IOException failure;

  private static final class Caller {
    volatile Thread thread;
    /** The token in the last reply, or 0 while a request is unanswered. */
    volatile long token;
  }

  BareSocket(int port, int threads) throws IOException {
    socket = new Socket(InetAddress.getLoopbackAddress(), port);
    socket.setTcpNoDelay(true);
    socket.getInputStream().readNBytes("none 12345678\n".length()); // the greeting
    callers = new Caller[threads];
    Arrays.setAll(callers, i -> new Caller());
    if (threads > 1) {
      new Thread(this::readForAll, "bare-reader").start();
    }
  }

  /** Sends an acquire (op, wait, lease, ID), then a release (op, token). The sizes include key and newline. */
  void pair(int caller) throws IOException {
    request(caller, ByteBuffer.allocate(14).put((byte) 'A').put((byte) 0).put(LEASE_SECONDS).putLong(caller + 1));
    request(caller, ByteBuffer.allocate(12).put((byte) 'R').putLong(callers[caller].token));
  }

  @Override
  public void close() throws IOException {
    socket.close();
  }

  private void request(int index, ByteBuffer frame) throws IOException {
    frame.put((byte) ('a' + index / 26)).put((byte) ('a' + index % 26)).put((byte) '\n');
    if (callers.length == 1) {
      socket.getOutputStream().write(frame.array());
      readReply();
      return;
    }
    Caller caller = callers[index];
    caller.thread = Thread.currentThread();
    caller.token = 0;
    writeForAll(frame.array());
    while (caller.token == 0) {
      if (failure != null) {
        throw failure;
      }
      LockSupport.park();
    }
  }

  private void writeForAll(byte[] frame) throws IOException {
    synchronized (output) {
      output.put(frame);
      if (hasWriter) {
        return;
      }
      hasWriter = true;
    }
    Thread.yield(); // lets other callers join the batch
    while (true) {
      byte[] batch;
      synchronized (output) {
        if (output.position() == 0) {
          hasWriter = false;
          return;
        }
        batch = Arrays.copyOf(output.array(), output.position());
        output.clear();
      }
      socket.getOutputStream().write(batch);
    }
  }

  private void readForAll() {
    try {
      while (true) {
        LockSupport.unpark(readReply().thread);
      }
    } catch (IOException e) {
      failure = e;
      Arrays.stream(callers).forEach(caller -> LockSupport.unpark(caller.thread));
    }
  }

  private Caller readReply() throws IOException {
    fill(1);
    byte op = input.get();
    if (op != 'A' && op != 'R') {
      throw new ProtocolException("the bare socket got the reply " + (char) op);
    }
    int headerBytes = op == 'A' ? 16 : 8; // token, and a grant's ID
    fill(headerBytes + KEY_BYTES + 1);
    int key = input.position() + headerBytes;
    Caller caller = callers[(input.get(key) - 'a') * 26 + input.get(key + 1) - 'a'];
    caller.token = input.getLong();
    input.position(key + KEY_BYTES + 1);
    return caller;
  }

  private void fill(int bytes) throws IOException {
    while (input.remaining() < bytes) {
      input.compact();
      int count = socket.getInputStream().read(input.array(), input.position(), input.remaining());
      if (count < 0) {
        throw new IOException("the server closed the bare socket");
      }
      input.position(input.position() + count).flip();
    }
  }
}

package example.ticketing;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;

/** Writes a connection's frames in order and in batches. Only its own thread ever blocks on a full socket. */
final class Outbox {
  private final Connection connection;
  private final ByteArrayOutputStream frames = new ByteArrayOutputStream();
  private final ReentrantLock writeLock = new ReentrantLock();
  private final Thread thread;
  private volatile boolean closed;
  /** The thread has been woken, and will yield before it takes the next batch. */
  private volatile boolean yieldRequested;

  Outbox(Connection connection, Threads threads) {
    this.connection = connection;
    thread = threads.createInternal("writer", this::run);
    thread.start();
  }

  /** The frame leaves with the next flush. */
  void add(byte[] frame) {
    frames.writeBytes(frame);
  }

  void flushAsync() {
    LockSupport.unpark(thread);
  }

  /** Lets threads that are ready to run add their frames first. Fewer writes save CPU time, also on the server. */
  void flushAfterYield() {
    if (!yieldRequested) {
      yieldRequested = true;
      flushAsync();
    }
  }

  /** Saves a thread switch. For a caller that knows that the socket buffer has room. */
  void flushOnCallerThread() {
    if (writeLock.tryLock()) {
      try {
        write(4096);
      } finally {
        writeLock.unlock();
      }
    } else {
      flushAsync();
    }
  }

  /** Writes what is left, and half-closes. */
  void close() {
    closed = true;
    flushAsync();
  }

  private void run() {
    boolean last = false;
    while (!last) {
      if (!closed && !yieldRequested && frames.size() == 0) {
        LockSupport.park(this);
      }
      if (yieldRequested) {
        Thread.yield();
        yieldRequested = false;
      }
      last = closed;
      writeLock.lock();
      try {
        write(Integer.MAX_VALUE);
      } finally {
        writeLock.unlock();
      }
    }
    try {
      connection.halfClose();
    } catch (IOException ignored) {
      // It is closed already.
    }
  }

  private void write(int maxBytes) {
    byte[] batch;
    synchronized (frames) {
      if (frames.size() > maxBytes) {
        flushAsync();
        return;
      }
      batch = frames.toByteArray();
      frames.reset();
    }
    try {
      connection.write(batch);
    } catch (IOException ignored) {
      // The reader fails too, but may first learn that nothing was executed (§2.5).
    }
  }
}

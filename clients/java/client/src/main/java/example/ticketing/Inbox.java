package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.LockSupport;

/**
 * Reads a session's replies, and wakes their callers. Its own thread does that, but stands by while a lone caller
 * makes calls in quick succession: a caller that reads its own reply saves two thread switches. A caller reads only
 * inside its call, so the connection is never unwatched for longer than STANDBY_INTERVAL.
 */
final class Inbox {
  private static final long STANDBY_INTERVAL = MILLISECOND;
  /** A read ignores interrupts, so a caller gives it up after this time. Java 17 spins through the last millisecond. */
  private static final int CALLER_READ_MILLIS = 10;

  private final Engine engine;
  private final Session session;
  private final Thread thread;
  /** Who may read. Null only while no reply is due. It changes under the engine's lock. */
  private volatile Thread reader;
  /** The latest call, if its caller could have read the reply, or null. Under the engine's lock. */
  private Call loneCall;

  Inbox(Engine engine, Session session) {
    this.engine = engine;
    this.session = session;
    thread = engine.threads.createInternal("reader", this::run);
    reader = thread;
  }

  void start() {
    thread.start();
  }

  /** Makes sure that the reply to a new call is read. Needs the engine's lock. */
  void ensureReader() {
    loneCall = null;
    if (reader == null) {
      handToInboxThread();
    }
  }

  /**
   * Like ensureReader, for the only unanswered call. If this returns true, the caller must readOnCallerThread.
   * An interrupt of a
   * virtual thread that reads would close the socket, and a TLS read can write, or call the user's trust manager.
   */
  boolean tryClaimRead(Call call) {
    if (engine.settings.tls() != null || Threads.isVirtual()) {
      ensureReader();
      return false;
    }
    loneCall = call;
    if (reader != null) {
      return false;
    }
    reader = Thread.currentThread();
    return true;
  }

  /** Sends the claimed call and reads once. The inbox's thread reads whatever is still due afterwards. */
  void readOnCallerThread() {
    try {
      session.outbox.flushOnCallerThread();
      read(CALLER_READ_MILLIS);
    } finally {
      if (reader == Thread.currentThread()) {
        engine.run(this::handToInboxThread);
      }
    }
  }

  private void handToInboxThread() {
    reader = thread;
    LockSupport.unpark(thread);
  }

  private void run() {
    do {
      while (reader != thread) {
        LockSupport.parkNanos(this, STANDBY_INTERVAL);
        if (reader == null) {
          engine.run(() -> reader = reader == null ? thread : reader);
        }
      }
    } while (read(0));
  }

  /** Returns false if the connection has failed. Callers wake when the lock is free, because they need it at once. */
  private boolean read(int timeoutMillis) {
    List<Call> answered = new ArrayList<>();
    try {
      List<Reply> replies = session.connection.readAll(timeoutMillis);
      engine.run(() -> {
        replies.forEach(reply -> session.handle(reply, answered));
        if (loneCall != null && session.isIdle() && Clock.now() - loneCall.sentAt < STANDBY_INTERVAL) {
          reader = null;
        }
      });
      return true;
    } catch (IOException e) {
      engine.run(() -> session.close(e.getMessage(), true));
      return false;
    } finally {
      answered.forEach(call -> call.done.wake());
    }
  }
}

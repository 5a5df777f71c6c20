package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.locks.ReentrantLock;

/** A granted lock. Any thread may use it. Its methods ignore interrupts, so that cancelled work still releases. */
public final class Ticket implements AutoCloseable {
  final Lease lease;

  private final Engine engine;
  private final ReentrantLock changing = new ReentrantLock();
  private boolean finished;
  private Future<?> timedRelease;
  private volatile boolean releaseConfirmed;

  Ticket(Engine engine, Lease lease) {
    this.engine = engine;
    this.lease = lease;
  }

  /** The fencing token, which is greater than that of every earlier grant. */
  public long token() {
    return lease.token;
  }

  /** The key, or the sorted keys of a set. */
  public List<String> keys() {
    return List.of(lease.keys.split(" "));
  }

  /** Whether the lease is certainly valid now. Once false, it stays false. */
  public boolean isHeld() {
    return lease.remaining() > 0;
  }

  /** How long the lease is certainly valid without another extension. */
  public Duration remaining() {
    return Duration.ofNanos(lease.remaining());
  }

  /** Whether the server confirmed the release. A resent release that finds the key gone succeeds unconfirmed. */
  public boolean releaseConfirmed() {
    return releaseConfirmed;
  }

  /**
   * Stops automatic extension, and lets the lock expire this long from now, which may be sooner than before.
   * A lock that reaches MAX_HOLD can be about a second shorter; {@link #remaining} tells.
   *
   * @throws NotHeldException if the lock was lost or released
   */
  public void expireAfter(Duration time) {
    long until = Clock.now() + Options.holdNanos("time", time);
    changing.lock();
    try {
      expireAt(until, Wire.Mode.SET);
    } finally {
      changing.unlock();
    }
  }

  /** Like {@link #release}, but leaves the key locked for this long from now, even if the process exits. */
  public void keepFor(Duration time) {
    finish(Clock.now() + Options.holdNanos("keep", time));
  }

  /**
   * Frees the key now, even with {@link Options#keep}. Only the first release, keepFor or close has an effect.
   *
   * @throws NotHeldException if the lock was lost
   */
  public void release() {
    finish(0);
  }

  /**
   * Releases the key, or keeps it if the options say so.
   *
   * @throws ReleaseException if that fails, or the lock was lost
   */
  @Override
  public void close() {
    try {
      releaseOrKeep();
    } catch (TicketingException e) {
      throw new ReleaseException(e);
    }
  }

  void releaseOrKeep() {
    finish(lease.arrivedAt + lease.options.keepNanos);
  }

  /** Runs the work and closes. Failed work is not kept, and its error takes precedence (§9.2). */
  <E extends Exception> void run(Work<E> work) throws E, InterruptedException {
    try {
      work.run(this);
    } catch (Throwable failure) {
      try {
        release();
      } catch (TicketingException e) {
        failure.addSuppressed(e);
      }
      throw failure;
    }
    close();
  }

  private void finish(long keepUntil) {
    changing.lock();
    engine.finishing.incrementAndGet();
    try {
      if (finished) {
        return;
      }
      finished = true;
      if (keepUntil > Clock.now() && isHeld()) {
        keep(keepUntil);
      } else {
        free();
      }
    } finally {
      engine.finishing.decrementAndGet();
      changing.unlock();
    }
  }

  private void keep(long until) {
    try {
      engine.run(lease::dismiss);
      expireAt(until, Wire.Mode.KEEP);
    } finally {
      engine.run(lease::end);
    }
  }

  private void free() {
    engine.run(() -> {
      cancelTimedRelease();
      lease.dismiss();
      lease.checkExpiry();
      lease.end();
    });
    Call call = engine.submit(new Call('R', lease.token, lease.keys, Clock.now() + Call.TIMEOUT));
    if (lease.loss != null) {
      throw notHeld(); // no answer would change that, and a successor may be at work already
    }
    releaseConfirmed = call.await().op() == 'R';
    if (!releaseConfirmed && (call.copies == 1 || Clock.now() >= lease.expires())) {
      throw notHeld(call);
    }
    if (!releaseConfirmed) {
      Lease.warn(call + " is not confirmed: a reply was lost, or the server lost the lock");
    }
  }

  private void expireAt(long until, Wire.Mode mode) {
    long oldExpiry = engine.get(() -> {
      lease.checkExpiry();
      if (!isHeld()) {
        throw notHeld();
      }
      cancelTimedRelease();
      long expires = lease.expires();
      lease.fix(until);
      return expires;
    });
    try {
      long promised = extend(until, mode, Math.min(oldExpiry, Clock.now() + Extension.TOTAL_TIME));
      engine.run(() -> lease.confirm(Math.min(until, promised)));
      if (until > oldExpiry && mode == Wire.Mode.SET && lease.loss != null) {
        throw notHeld();
      }
    } catch (UnsupportedException e) {
      if (until > oldExpiry + lease.arrivedAt - lease.notGrantedAt) { // otherwise the lease suffices (§5.4)
        throw e;
      }
    } finally {
      // The server counts whole seconds. A short lock is worth a timer for the fraction.
      if (until - Clock.now() <= Wire.MAX_LEASE_SECONDS * SECOND) {
        timedRelease = engine.schedule(until, () -> engine.compensate(lease.token, lease.keys));
      }
    }
  }

  private long extend(long until, Wire.Mode mode, long deadline) {
    long maxSeconds = Long.MAX_VALUE;
    while (true) {
      Extension call = engine.submit(new Extension(lease, mode, until, maxSeconds, deadline));
      char answer = call.await().op();
      if (answer == 'K') {
        return call.promised;
      } else if (call.askedTooMuch()) {
        maxSeconds = call.seconds - 1;
      } else if (answer == 'N') {
        engine.run(() -> lease.lose("the server says that it is not held"));
        throw notHeld();
      } else if (Clock.now() + 2 * Extension.RETRY_PAUSE >= deadline) {
        throw new UnavailableException(call + " was not executed: the server cannot store the extension");
      } else {
        Threads.backOffUninterruptibly(Extension.RETRY_PAUSE);
      }
    }
  }

  private void cancelTimedRelease() {
    if (timedRelease != null) {
      timedRelease.cancel(false);
    }
  }

  NotHeldException notHeld() {
    engine.run(lease::checkExpiry);
    return new NotHeldException(lease.loss == null ? "the ticket for \"" + lease.keys + "\" is closed" : lease.loss);
  }

  static NotHeldException notHeld(Call release) {
    return new NotHeldException("token " + release.id + " does not hold \"" + release.keys + "\": its lease expired"
        + (release.copies > 1 ? ", or an earlier copy of this release was executed" : ", or it was freed"));
  }
}

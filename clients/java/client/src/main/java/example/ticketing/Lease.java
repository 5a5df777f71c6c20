package example.ticketing;

import static example.ticketing.Clock.SECOND;

/** What the client knows of one grant, and its renewals (§5, §9). It changes only under the engine's lock. */
final class Lease {
  final String keys;
  final long token;
  final Options options;
  /** Its caller asked for renewals, and so means to end it, even after expireAfter. Close waits for that (§9.5). */
  final boolean guardsWork;
  /** The grant lies between these two instants. */
  final long notGrantedAt;
  final long arrivedAt = Clock.now();
  /** Set when the lease has its full length (§8.5), or has ended. */
  final Event settled = new Event();
  /** Why the lock was lost, or null. */
  volatile String loss;
  /** Only the thread that took the lock can release it, so renewals stop if it dies. */
  volatile boolean threadBound;

  private final Engine engine;
  private final Thread thread = Thread.currentThread();
  private final boolean holds;
  private final Nesting claims;
  private volatile long expires;
  /** How early the work is told to stop (§6.3). */
  private volatile long margin;
  private volatile boolean ended;
  private boolean delivered;
  private boolean renews;
  private long renewAt;
  private long renewSeconds;
  private Extension renewal;
  /** Why the last renewal failed, or null. */
  private String trouble;

  Lease(Engine engine, Attempt grant) {
    this.engine = engine;
    keys = grant.keys;
    token = grant.reply.token();
    options = grant.wait.options;
    holds = grant.wait.holds;
    claims = holds ? engine.nesting : engine.acquired;
    guardsWork = grant.wait.renews();
    renews = guardsWork;
    notGrantedAt = grant.notGrantedAt;
    expires = notGrantedAt + grant.leaseSeconds * SECOND;
    renewSeconds = options.leaseSeconds;
    margin = holds ? Math.min(renewSeconds * SECOND / 10, SECOND / 2) : 0;
    if (grant.leaseSeconds == options.leaseSeconds) {
      renewAt = notGrantedAt + renewSeconds * SECOND / 3;
      settled.set();
    }
  }

  /** How much of its lease a job needs to start. With less, there is no time to extend it (§8.4). */
  static long jobBudget(long leaseSeconds) {
    return leaseSeconds * SECOND / 4;
  }

  long expires() {
    return expires;
  }

  long remaining() {
    return ended ? 0 : Math.max(0, expires - margin - Clock.now());
  }

  boolean renews() {
    return renews;
  }

  void start() {
    engine.watch(this);
    tick(Clock.now());
  }

  /** Gives the lease to its caller, unless it is already lost, or too little of it is left for a job. */
  boolean deliver() {
    delivered = remaining() > (holds ? jobBudget(options.leaseSeconds) : 0);
    if (delivered) {
      claims.add(thread, keys, options.limit, 1);
    }
    return delivered;
  }

  void tick(long now) {
    checkExpiry();
    if (renews && renewal == null && now >= renewAt) {
      if (threadBound && !thread.isAlive()) {
        lose("thread " + thread.getName() + " exited without unlocking");
        return;
      }
      renewal = new Extension(this, Wire.Mode.RENEW, 0, renewSeconds, Math.min(expires, now + Extension.TOTAL_TIME));
      renewal.done.onSet(this::handleRenewal);
      engine.enqueue(renewal);
    }
  }

  /** Every change checks this first, so that a ticket that has expired never becomes valid again. */
  void checkExpiry() {
    if (!ended && remaining() == 0) {
      String why = trouble == null && renews ? "no renewal was confirmed in time" : trouble;
      lose("its lease expired" + (why == null ? "" : ": " + why));
    }
  }

  /** Stops renewals, and lets the lease expire no later than this. */
  void fix(long until) {
    stopRenewing();
    margin = 0;
    expires = Math.min(expires, until);
  }

  void confirm(long until) {
    checkExpiry();
    expires = Math.max(expires, until);
  }

  void lose(String why) {
    if (ended) {
      return;
    }
    boolean tells = delivered && (renews || options.onLost != null);
    loss = "lost the lock on \"" + keys + "\": " + why;
    end();
    if (tells && options.onLost == null) {
      engine.warn(loss);
    } else if (tells) {
      Threads.create("lost", options.onLost).start();
    }
  }

  /** The work is over, so a later loss is nothing to report. */
  void dismiss() {
    if (delivered) {
      claims.add(thread, keys, options.limit, -1);
    }
    delivered = false;
  }

  void end() {
    ended = true;
    dismiss();
    stopRenewing();
    engine.unwatch(this);
    settled.set();
  }

  static void warn(String message) {
    System.getLogger(Lease.class.getPackageName()).log(System.Logger.Level.WARNING, message);
  }

  private void stopRenewing() {
    renews = false;
    if (renewal != null) {
      renewal.fail("no longer needed");
    }
  }

  private void handleRenewal() {
    Extension call = renewal;
    renewal = null;
    if (!renews) {
      return;
    }
    renewAt = Clock.now() + Extension.RETRY_PAUSE;
    if (call.failure != null) {
      trouble = call.failure.getMessage();
      if (call.failure instanceof DeniedException) {
        renewAt += SECOND;
      }
    } else if (call.reply.op() == 'K') {
      trouble = call.seconds < options.leaseSeconds ? "it reached the server's MAX_HOLD" : null;
      renewSeconds = call.seconds;
      renewAt = call.promised - call.seconds * SECOND * 2 / 3;
      confirm(call.promised);
      settled.set();
    } else if (call.askedTooMuch()) {
      trouble = "it reached the server's MAX_HOLD";
      renewSeconds = call.seconds - 1;
    } else if (call.reply.op() == 'N') {
      lose("the server says that it is not held");
    } else {
      trouble = "the server cannot store the extension";
    }
  }
}

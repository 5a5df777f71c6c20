package example.ticketing;

import static example.ticketing.Clock.SECOND;

/**
 * A request, from its submission to its outcome. This class is one that is safe to repeat: a release, cancel or
 * inspect. Its fields belong to the engine's lock until it is done, and then to the caller.
 */
class Call {
  static final long TIMEOUT = 5 * SECOND;

  final char kind;
  final long id;
  final String keys;
  /** It is not sent after this instant. */
  final long deadline;
  final Event done = new Event();

  /** Where the latest copy is, or null while the call is queued. */
  Session session;
  /** How many copies may have been executed. */
  int copies;
  long sentAt;
  /** When to stop waiting for the reply to a sent copy. */
  long replyDeadline;
  boolean stallGraceUsed;
  /** It renews, keeps or releases a ticket whose lease may still run. */
  boolean forLiveTicket;
  /** It is a job's release that is resent. Close does not wait for it. */
  boolean background;
  /** A call that is done has either a reply or a failure. */
  Reply reply;
  TicketingException failure;

  Call(char kind, long id, String keys, long deadline) {
    this.kind = kind;
    this.id = id;
    this.keys = keys;
    this.deadline = deadline;
    this.replyDeadline = deadline;
  }

  /** Encodes the request as of now, or throws if this server cannot execute it. */
  byte[] encode(Connection server, long now) {
    if (kind != 'R') {
      require(server, kind == 'I' ? 2 : 1, verb());
    }
    return Wire.request(kind, id, keys);
  }

  /** The holder name that the request must carry: empty for the client's, or null if it carries none. */
  String name() {
    return null;
  }

  /** Whether the reply should come at once, so that silence justifies another connection. */
  boolean isUrgent() {
    return true;
  }

  /** Below level 2: how long a copy may be unanswered before the next is sent (§3.4). */
  long resendTimeout() {
    return SECOND << Math.min(copies - 1, 4);
  }

  final boolean isDone() {
    return reply != null || failure != null;
  }

  final void complete(Reply answer, TicketingException error) {
    if (!isDone()) {
      reply = answer;
      failure = error;
      done.set();
    }
  }

  /** Finishes a call that is not done. Its caller sleeps on until done.wake. */
  final void completeWithoutWaking(Reply answer) {
    reply = answer;
    done.runListener();
  }

  /** Fails the call with the class that its copies allow. */
  final void fail(String why) {
    complete(null, kind == 'R' || copies > 0 && kind != 'I'
        ? new IndeterminateException(this + " may have been executed: " + why)
        : new UnavailableException(this + " was not executed: " + why));
  }

  /** Fails the call for a refusal of one copy, which says nothing about these earlier ones. */
  final void refuse(NotExecutedException refusal, int earlierCopies) {
    complete(null, earlierCopies > 0 && (kind == 'R' || kind == 'K') ? asIndeterminate(refusal) : refusal);
  }

  static IndeterminateException asIndeterminate(NotExecutedException refusal) {
    return new IndeterminateException(refusal.getMessage() + "; an earlier copy may have been executed");
  }

  /** Waits for the reply, whatever interrupts arrive. The engine's deadlines bound the wait. */
  final Reply await() {
    done.awaitUninterruptibly();
    if (failure != null) {
      failure.fillInStackTrace(); // it was made on one of the client's threads
      throw failure;
    }
    return reply;
  }

  @Override
  public final String toString() {
    return verb() + " \"" + keys + "\"";
  }

  static void require(Connection server, int level, String feature) {
    if (server.level < level) {
      throw new UnsupportedException(
          feature + " needs a server with protocol extensions of level " + level + "; upgrade " + server.address);
    }
  }

  private String verb() {
    return switch (kind) {
      case 'A' -> "acquire";
      case 'R' -> "release";
      case 'K' -> "extend";
      case 'C' -> "cancel";
      default -> "inspect";
    };
  }
}

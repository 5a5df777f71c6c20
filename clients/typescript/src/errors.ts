/** Base of all errors of this package. Its three subclasses say what is known after a failed call. */
export class TicketingError extends Error {
  override get name(): string {
    return this.constructor.name;
  }
}

/** The server has decided, and the answer is no. This is final. */
export class NotGrantedError extends TicketingError {}

/** Certainly nothing was done. It is safe to try again. */
export class NotExecutedError extends TicketingError {}

/**
 * It may have happened or not. Do not enter the critical section.
 *
 * A grant that still arrives is released. If none arrives, the key is free at the end of its lease.
 */
export class IndeterminateError extends TicketingError {}

/** The wait ended without a grant: another program has the key. */
export class WaitTimeoutError extends NotGrantedError {}

/** A queue or another limit of the server is full. Ask again after a pause. */
export class BusyError extends NotGrantedError {}

/** The token did not hold the key when it was released: the lease had ended. */
export class NotHeldError extends NotGrantedError {}

/** No server could be reached in time. The message has the last reason. */
export class UnavailableError extends NotExecutedError {}

/** Client and server do not agree on secret or TLS. Only other settings help. */
export class HandshakeError extends UnavailableError {}

/** The server grants nothing yet after a crash. */
export class PausedError extends UnavailableError {}

/** The server, or a member of its cluster, is too old for a limit, a reader, a long wait, a name or a key set. */
export class UnsupportedError extends NotExecutedError {}

/** The client was closed. */
export class ClientClosedError extends NotExecutedError {}

/** A key or a duration is not one that the protocol allows. */
export class InvalidInputError extends NotExecutedError {}

/** The server extends no lease, or not for that long: its setting MAX_HOLD is 0, or too small. */
export class NoExtensionsError extends NotExecutedError {}

/** The grant came with less of its lease than the budget. It is being released. */
export class InsufficientLeaseError extends IndeterminateError {}

/** The reason of a ticket's signal: the lease has ended, and the key may be held by another program. */
export class LeaseExpiredError extends TicketingError {}

/**
 * The work has run, and the release behind it failed. `cause` says how.
 *
 * With a `NotHeldError` as the cause, the lease ended before the work did: check what the work has written.
 */
export class ReleaseError extends TicketingError {}

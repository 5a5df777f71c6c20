const identities = new WeakMap<object, { name: string; brand: symbol }>();

/** Give a class an identity that survives minifying and copying. */
function identify(kind: { prototype: object }, name: string, code: string): void {
  const brand = Symbol.for(code);
  identities.set(kind, { name, brand });
  Object.defineProperties(kind.prototype, { code: { value: code, writable: true }, [brand]: { value: true } });
}

/** Base of all errors of this package. Its three subclasses say what is known after a failed call. */
export class TicketingError extends Error {
  /** Stays the same in every release and bundle, such as `TICKETING_WAIT_TIMEOUT`. */
  declare code: string;

  static {
    identify(TicketingError, "TicketingError", "TICKETING_ERROR");
  }

  override get name(): string {
    return identities.get(this.constructor)?.name ?? this.constructor.name;
  }
}

// A program may have several copies of this package. Subclasses of its own have no brand.
Object.defineProperty(TicketingError, Symbol.hasInstance, {
  value(this: object, error: unknown): boolean {
    const brand = identities.get(this)?.brand;
    return brand ? brand in Object(error) : Function.prototype[Symbol.hasInstance].call(this, error);
  },
});

/** The server has decided, and the answer is no. This is final. */
export class NotGrantedError extends TicketingError {
  static {
    identify(NotGrantedError, "NotGrantedError", "TICKETING_NOT_GRANTED");
  }
}

/** Certainly nothing was done. It is safe to try again. */
export class NotExecutedError extends TicketingError {
  static {
    identify(NotExecutedError, "NotExecutedError", "TICKETING_NOT_EXECUTED");
  }
}

/**
 * It may have happened or not. Do not enter the critical section.
 *
 * The client cancels the attempt, and releases a grant that still arrives. If the server cannot be told, the key is
 * free at the end of its lease.
 */
export class IndeterminateError extends TicketingError {
  static {
    identify(IndeterminateError, "IndeterminateError", "TICKETING_INDETERMINATE");
  }
}

/** The wait ended without a grant: another program has the key. */
export class WaitTimeoutError extends NotGrantedError {
  static {
    identify(WaitTimeoutError, "WaitTimeoutError", "TICKETING_WAIT_TIMEOUT");
  }
}

/** A queue or another limit of the server is full. Ask again after a pause. */
export class BusyError extends NotGrantedError {
  static {
    identify(BusyError, "BusyError", "TICKETING_BUSY");
  }
}

/** The token did not hold the key when it was released: the lease had ended. */
export class NotHeldError extends NotGrantedError {
  static {
    identify(NotHeldError, "NotHeldError", "TICKETING_NOT_HELD");
  }
}

/** No server could be reached in time. The message has the last reason. */
export class UnavailableError extends NotExecutedError {
  static {
    identify(UnavailableError, "UnavailableError", "TICKETING_UNAVAILABLE");
  }
}

/** Client and server do not agree on secret or TLS. Only other settings help. */
export class HandshakeError extends UnavailableError {
  static {
    identify(HandshakeError, "HandshakeError", "TICKETING_HANDSHAKE");
  }
}

/** The server grants nothing yet after a crash. */
export class PausedError extends UnavailableError {
  static {
    identify(PausedError, "PausedError", "TICKETING_PAUSED");
  }
}

/** The server, or a member of its cluster, is too old for a limit, a reader, a long wait, a name or a key set. */
export class UnsupportedError extends NotExecutedError {
  static {
    identify(UnsupportedError, "UnsupportedError", "TICKETING_UNSUPPORTED");
  }
}

/** The client was closed. */
export class ClientClosedError extends NotExecutedError {
  static {
    identify(ClientClosedError, "ClientClosedError", "TICKETING_CLIENT_CLOSED");
  }
}

/** A key or a duration is not one that the protocol allows. */
export class InvalidInputError extends NotExecutedError {
  static {
    identify(InvalidInputError, "InvalidInputError", "TICKETING_INVALID_INPUT");
  }
}

/** An enclosing `hold` has the key. Locks are not reentrant. */
export class NestedHoldError extends NotExecutedError {
  static {
    identify(NestedHoldError, "NestedHoldError", "TICKETING_NESTED_HOLD");
  }
}

/** The server refuses this request. Trying again does not help. */
export class RefusedError extends NotExecutedError {
  static {
    identify(RefusedError, "RefusedError", "TICKETING_REFUSED");
  }
}

/** The user of this client's secret has no access to the key. */
export class DeniedError extends RefusedError {
  static {
    identify(DeniedError, "DeniedError", "TICKETING_DENIED");
  }
}

/** The server extends no lease, or not for that long: its setting MAX_HOLD is 0, or too small. */
export class NoExtensionsError extends NotExecutedError {
  static {
    identify(NoExtensionsError, "NoExtensionsError", "TICKETING_NO_EXTENSIONS");
  }
}

/** The grant came with less of its lease than the budget. It is being released. */
export class InsufficientLeaseError extends IndeterminateError {
  static {
    identify(InsufficientLeaseError, "InsufficientLeaseError", "TICKETING_INSUFFICIENT_LEASE");
  }
}

/** The reason of a ticket's signal: the lease has ended, and the key may be held by another program. */
export class LeaseExpiredError extends TicketingError {
  static {
    identify(LeaseExpiredError, "LeaseExpiredError", "TICKETING_LEASE_EXPIRED");
  }
}

/**
 * The work has run, and the release behind it failed. `cause` says how.
 *
 * With a `NotHeldError` as the cause, the lease ended before the work did: check what the work has written.
 */
export class ReleaseError extends TicketingError {
  static {
    identify(ReleaseError, "ReleaseError", "TICKETING_RELEASE");
  }
}

const identities = new WeakMap<object, { name: string; brand: symbol }>();

/**
 * Give an error class a name, a code and a brand (a global symbol that marks its instances). They survive minifying,
 * and match across copies of this package.
 */
function identify(kind: { prototype: object }, name: string, code: string): void {
  const brand = Symbol.for(code);
  identities.set(kind, { name, brand });
  Object.defineProperties(kind.prototype, { code: { value: code, writable: true }, [brand]: { value: true } });
}

/**
 * Base of all errors of this package. NotGrantedError, NotExecutedError and IndeterminateError say what is known after
 * a failed call.
 */
export class TicketingError extends Error {
  /** Stays the same in every version and bundle, such as `TICKETING_WAIT_TIMEOUT`. */
  declare code: string;

  static {
    identify(TicketingError, "TicketingError", "TICKETING_ERROR");
  }

  override get name(): string {
    return identities.get(this.constructor)?.name ?? this.constructor.name;
  }
}

// A program may have several copies of this package, so instanceof tests the brand. The program's own subclasses have
// none, and get the ordinary test.
Object.defineProperty(TicketingError, Symbol.hasInstance, {
  value(this: object, error: unknown): boolean {
    const brand = identities.get(this)?.brand;
    return brand ? brand in Object(error) : Function.prototype[Symbol.hasInstance].call(this, error);
  },
});

/** The server has definitely refused the request. */
export class NotGrantedError extends TicketingError {
  static {
    identify(NotGrantedError, "NotGrantedError", "TICKETING_NOT_GRANTED");
  }
}

/** The request was certainly not executed. Retrying is safe, but does not cure a denial or invalid input. */
export class NotExecutedError extends TicketingError {
  static {
    identify(NotExecutedError, "NotExecutedError", "TICKETING_NOT_EXECUTED");
  }
}

/**
 * The request may or may not have been executed. Do not enter the critical section.
 *
 * The client cancels the attempt, and releases a late grant. If the server is unreachable, the key is free when its
 * lease expires.
 */
export class IndeterminateError extends TicketingError {
  static {
    identify(IndeterminateError, "IndeterminateError", "TICKETING_INDETERMINATE");
  }
}

/** The key was held or kept for the whole wait, by another client or by this one. */
export class WaitTimeoutError extends NotGrantedError {
  static {
    identify(WaitTimeoutError, "WaitTimeoutError", "TICKETING_WAIT_TIMEOUT");
  }
}

/** A queue or another limit of the server is full. Retry after a pause. */
export class BusyError extends NotGrantedError {
  static {
    identify(BusyError, "BusyError", "TICKETING_BUSY");
  }
}

/** The token no longer held the key: the lease had expired, or the key was released or freed. */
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

/** Client and server disagree on secret or TLS, or the server lacks the protocol extensions. */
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

/** The server lacks slots or permits. Also the `cause` of a `HandshakeError` if it lacks the protocol extensions. */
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

/** An argument, such as a key or a duration, is not allowed. */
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

/** The server's MAX_HOLD, its limit on the total time of a hold, is 0 or too small for this lease extension. */
export class NoExtensionsError extends NotExecutedError {
  static {
    identify(NoExtensionsError, "NoExtensionsError", "TICKETING_NO_EXTENSIONS");
  }
}

/** The grant arrived with less lease left than the caller needs for its work. It is being released. */
export class InsufficientLeaseError extends IndeterminateError {
  static {
    identify(InsufficientLeaseError, "InsufficientLeaseError", "TICKETING_INSUFFICIENT_LEASE");
  }
}

/** The lock was lost, and another program may hold the key. `hold` throws it, and it aborts a ticket's signal. */
export class LeaseExpiredError extends TicketingError {
  static {
    identify(LeaseExpiredError, "LeaseExpiredError", "TICKETING_LEASE_EXPIRED");
  }
}

/**
 * The work has run, but the release after it failed. `cause` has the reason.
 *
 * If that is a `NotHeldError`, the lease expired before the work finished: check what the work has written.
 */
export class ReleaseError extends TicketingError {
  static {
    identify(ReleaseError, "ReleaseError", "TICKETING_RELEASE");
  }
}

// The released API stays. tsc checks the types, and the test checks the error classes. Additions pass.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ConnectionOptions } from "node:tls";
import * as api from "../src/index.js";

type Optional<T> = { [K in keyof T]?: T[K] | undefined };
type Secret = string | Uint8Array;
type SecretOptions = { secret: Secret | (() => Secret | PromiseLike<Secret>); secretFile: string | URL };
type ClientOptions = Optional<SecretOptions & { tls: boolean | ConnectionOptions; name: string }>;
type FromEnvOptions = Optional<{ env: Readonly<Record<string, string | undefined>>; name: string }>;
type LeadOptions = Optional<{ leaseMs: number; slots: number; signal: AbortSignal }>;
type NamedOptions = LeadOptions & Optional<{ name: string }>;
type Terms = { waitMs: number; extend: boolean; longWaitMs: number; limit: number; shared: boolean };
type LockOptions = NamedOptions & { budgetMs: number } & Optional<Terms>;
type HoldTerms = Optional<{ waitMs: number; limit: number; shared: boolean; keepMs: number }>;
type HoldOptions = NamedOptions & HoldTerms;
type CandidateOptions = NamedOptions & Optional<{ intervalMs: number }>;
type SpreadOptions = Omit<CandidateOptions, "slots">;
type Work<A, T> = (held: A) => T | PromiseLike<T>;

interface Ticket extends AsyncDisposable {
  readonly key: string;
  readonly keys: string[];
  readonly token: bigint;
  readonly slot: number;
  readonly releaseConfirmed: boolean;
  readonly remainingMs: number;
  readonly held: boolean;
  readonly signal: AbortSignal;
  release: () => Promise<void>;
  keep: (ms: number) => Promise<void>;
}

interface KeyInfo
  extends Record<"holders" | "waiters" | "remainingMs" | "limit" | "largestLimit", number>,
    Record<"shared" | "kept" | "reserved" | "own" | "paused" | "disconnected", boolean> {
  key: string;
  names: string[];
}

interface Candidate extends AsyncDisposable {
  readonly isLeader: boolean;
  stop: () => void;
  wait: () => Promise<void>;
  close: () => Promise<void>;
}

interface Spread extends AsyncDisposable {
  readonly leading: string[];
  stop: () => void;
  wait: () => Promise<void>;
  close: () => Promise<void>;
}

interface Client extends AsyncDisposable {
  hold: {
    <T>(key: string | readonly string[], work: Work<Ticket, T>): Promise<T>;
    <T>(key: string | readonly string[], options: HoldOptions, work: Work<Ticket, T>): Promise<T>;
  };
  tryHold: {
    (key: string | readonly string[], work: Work<Ticket, unknown>): Promise<boolean>;
    (key: string | readonly string[], options: HoldOptions, work: Work<Ticket, unknown>): Promise<boolean>;
  };
  inspect: (key: string) => Promise<KeyInfo>;
  acquire: (key: string, options: LockOptions) => Promise<Ticket>;
  acquireSet: (keys: readonly string[], options: LockOptions) => Promise<Ticket>;
  candidate: {
    (key: string, work: Work<Ticket, unknown>): Candidate;
    (key: string, options: CandidateOptions, work: Work<Ticket, unknown>): Candidate;
  };
  spread: {
    (keys: readonly string[], work: Work<Ticket, unknown>): Spread;
    (keys: readonly string[], options: SpreadOptions, work: Work<Ticket, unknown>): Spread;
  };
  lead: <T>(key: string, options: NamedOptions, work: Work<Ticket, T>) => Promise<T>;
  maxHoldMs: () => Promise<number>;
  release: (key: string | readonly string[], token: bigint) => Promise<void>;
  close: () => Promise<void>;
}

api.Client satisfies new (
  addresses: string | readonly string[],
  options?: ClientOptions,
) => Client;
api.Client.fromEnv satisfies (options?: FromEnvOptions) => Client;
api.Ticket.prototype satisfies Ticket;
api.Candidate.prototype satisfies Candidate;
api.Spread.prototype satisfies Spread;
api.key satisfies (text: string) => string;
((ticket) => ticket.key) satisfies api.Work<string>;

// A value with extra properties is still assignable, so the names of options are checked separately.
export type OptionNames = [
  Pick<api.CandidateOptions, keyof CandidateOptions>,
  Pick<api.ClientOptions, keyof ClientOptions>,
  Pick<api.FromEnvOptions, keyof FromEnvOptions>,
  Pick<api.HoldOptions, keyof HoldOptions>,
  Pick<api.KeyInfo, keyof KeyInfo>,
  Pick<api.LeadOptions, keyof NamedOptions>,
  Pick<api.LockOptions, keyof LockOptions>,
  Pick<api.SpreadOptions, keyof SpreadOptions>,
];

test("the released errors keep their base classes", () => {
  for (const [base, ...derived] of [
    [Error, api.TicketingError],
    [api.TicketingError, api.NotGrantedError, api.NotExecutedError, api.IndeterminateError],
    [api.TicketingError, api.LeaseExpiredError, api.ReleaseError],
    [api.NotGrantedError, api.WaitTimeoutError, api.BusyError, api.NotHeldError],
    [api.NotExecutedError, api.UnavailableError, api.ClientClosedError, api.InvalidInputError, api.NoExtensionsError],
    [api.NotExecutedError, api.UnsupportedError, api.NestedHoldError, api.RefusedError],
    [api.RefusedError, api.DeniedError],
    [api.UnavailableError, api.HandshakeError, api.PausedError],
    [api.IndeterminateError, api.InsufficientLeaseError],
  ] as const) {
    for (const one of derived) assert.ok(one.prototype instanceof base, `${one.name} extends ${base.name}`);
  }
});

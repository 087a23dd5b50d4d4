// The public interface. TypeScript 4.8 must be able to read this file, without @types/node.

export type Options = {
  /** The HTTP ports of several nodes, or of a load balancer. */
  urls: readonly (string | URL)[];
  /** The file with the access token. It is read for each request, so it can be replaced. */
  tokenFile: string | URL;
  /** The root to trust in place of Node's own CAs and the token file's root. */
  ca?: string | Uint8Array | (string | Uint8Array)[] | undefined;
  /**
   * The namespace of all keys; TENURE_NAMESPACE if absent, or else "default".
   * Required under `tenure hold --namespace`.
   */
  namespace?: string | undefined;
  /** The default TTL of leases: at least 1,000, and 10,000 if absent. */
  ttlMs?: number | undefined;
  /** Receives each failure that the client retries or ignores. */
  onError?: ((error: Error) => void) | undefined;
};

/** A share of another key, which is granted and ends together with a lease. */
export type Permit = {
  key: string;
  /** The most that the weights on the key may add up to; no limit if absent. */
  limit?: number | undefined;
  /** 1 if absent. */
  weight?: number | undefined;
  /** Admits no other permit on the key. */
  exclusive?: boolean | undefined;
};

export type HoldOptions = {
  /** How long to wait for a busy key: 0 tries once. It does not limit the work. */
  waitMs?: number | undefined;
  /** Ends the wait, and is passed on to the work. */
  signal?: AbortSignal | undefined;
  /** The TTL of this lease; that of the client if absent. */
  ttlMs?: number | undefined;
  /**
   * The longest time to hold the lease, counted from its grant: at least 10; no limit if absent.
   * The lease is then lost with the cause "max_hold", and released.
   */
  maxHoldMs?: number | undefined;
  /** Makes the key a semaphore with so many places. */
  limit?: number | undefined;
  permits?: readonly Permit[] | undefined;
  /** Is stored with the lease for observers, such as a leader's address. */
  meta?: string | undefined;
};

export type Held = {
  /** The fencing token, in decimal digits. Compare tokens as BigInt. */
  token: string;
  /** Is aborted by a loss, by the release, and by the caller's signal. The work must then end. */
  signal: AbortSignal;
  /** Asks the clock, so it is right even after the event loop was blocked. */
  isHeld: () => boolean;
};

/** A held lock. It suits `await using`. */
export type Lock = Held & {
  /** Ends the lease. The first call throws LeaseLost if it was lost; later ones never throw. */
  release: () => Promise<void>;
  [Symbol.asyncDispose]: () => Promise<void>;
};

export type Lease = {
  ns: string;
  key: string;
  owner: string;
  state: "own" | "del";
  token: string;
  ttl_ms: number;
  ms_left: number;
  since_ms: number;
  meta?: string | undefined;
  meta_base64?: string | undefined;
  identity?: string | undefined;
  identity_base64?: string | undefined;
};

/** A client. It connects at the first call, and needs no closing. */
export declare class Tenure {
  constructor(options: Options);

  /**
   * Waits in the key's queue, runs the work while it renews the lease, and releases it.
   * Throws LeaseLost, what the work throws, and with `waitMs` also KeyBusy or Unavailable.
   */
  hold<T>(key: string, work: (held: Held) => T | PromiseLike<T>, options?: HoldOptions): Promise<T>;

  /** Waits like `hold`, and returns the lock, which is renewed until it is released. */
  acquire(key: string, options?: HoldOptions): Promise<Lock>;

  /** Returns the key's lease, or null. Throws Unavailable if no node answers within 5 s. */
  holder(key: string, options?: { signal?: AbortSignal | undefined }): Promise<Lease | null>;

  /**
   * Reports the key's lease at once and after each change. Throws when the signal is aborted,
   * `report` throws, the key is invalid, or access has been denied for a TTL.
   */
  observe(key: string, report: (lease: Lease | null) => void,
    options?: { signal?: AbortSignal | undefined }): Promise<never>;
}

/** The key was still held, or a permit had no room, after `waitMs`. The work has not run. */
export declare class KeyBusy extends Error {
  name: "KeyBusy";
  code: "KEY_BUSY";
  /** The key that was in the way: that of the hold, or of a permit. */
  key: string;
  /** The owner that holds it; absent if a permit had no room, or others were ahead in the queue. */
  holder?: string | undefined;
}

/** The lease ended before the work did. */
export declare class LeaseLost extends Error {
  constructor(message?: string, options?: { cause?: unknown });
  name: "LeaseLost";
  code: "LEASE_LOST";
  /**
   * "paused", "unreachable", "denied", "max_hold", "ended", or the cluster's reason, such as
   * "taken".
   */
  cause: string;
  /** The owner that took the key. */
  taker?: string | undefined;
}

/** No node had granted or refused the key 5 s after `waitMs`. The work has not run. */
export declare class Unavailable extends Error {
  name: "Unavailable";
  code: "UNAVAILABLE";
}

// For a program whose TypeScript or `lib` is older than `await using`.
declare global {
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

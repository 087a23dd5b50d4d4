export interface Options {
  /** The HTTP ports of several nodes, or of a load balancer. */
  urls: readonly (string | URL)[];
  /** The file with the access token. It is read for each request, so it can be replaced. */
  tokenFile: string | URL;
  /** The root to trust in place of Node's own CAs, such as the content of the token file. */
  ca?: string | Uint8Array | (string | Uint8Array)[];
  /** The namespace of all keys; "default" if absent. TENURE_NAMESPACE does not set it. */
  namespace?: string;
  /** The TTL of all leases: at least 1,000, and 10,000 if absent. */
  ttlMs?: number;
  /** Receives each failure that the client retries or ignores. It must not throw. */
  onError?: (error: Error) => void;
}

/** A share of another key, which is granted and ends together with a lease. */
export interface Permit {
  key: string;
  /** The most that the weights on the key may add up to; no limit if absent. */
  limit?: number;
  /** 1 if absent. */
  weight?: number;
  /** Admits no other permit on the key. */
  exclusive?: boolean;
}

export interface HoldOptions {
  /** How long to wait for a busy key: 0 tries once. It does not limit the work. */
  waitMs?: number;
  /** Ends the wait, and is passed on to the work. */
  signal?: AbortSignal;
  permits?: readonly Permit[];
  /** Is stored with the lease for observers, such as a leader's address. */
  meta?: string;
}

export interface Held {
  /** The fencing token, in decimal digits. Compare tokens as BigInt. */
  token: string;
  /** Is aborted when the lease is lost, or the caller's signal is. The work must then end. */
  signal: AbortSignal;
  /** Asks the clock, so it is right even after the event loop was blocked. */
  isHeld: () => boolean;
}

export interface Lease {
  ns: string;
  key: string;
  owner: string;
  state: "own" | "del";
  token: string;
  ttl_ms: number;
  ms_left: number;
  since_ms: number;
  meta?: string;
  meta_base64?: string;
  identity?: string;
  identity_base64?: string;
}

/** A client. It connects at the first call, and needs no closing. */
export class Tenure {
  constructor(options: Options);

  /**
   * Waits in the key's queue, runs the work while it renews the lease, and releases it.
   * Throws LeaseLost, what the work throws, and with `waitMs` also KeyBusy or Unavailable.
   */
  hold<T>(key: string, work: (held: Held) => T | PromiseLike<T>, options?: HoldOptions): Promise<T>;

  /**
   * Reports the key's lease at once and after each change. Throws when the signal is aborted,
   * `report` throws, the key is invalid, or access has been denied for a TTL.
   */
  observe(
    key: string, report: (lease: Lease | null) => void, options?: { signal?: AbortSignal },
  ): Promise<never>;
}

/** The lease ended before the work did. */
export class LeaseLost extends Error {
  name: "LeaseLost";
  /** "paused", "unreachable", "denied", "ended", or the cluster's reason, such as "taken". */
  cause: string;
  /** The owner that took the key. */
  taker?: string;
}

/** The key was still held, or a permit had no room, after `waitMs`. The work has not run. */
export class KeyBusy extends Error {
  name: "KeyBusy";
  /** The key that was in the way: that of the hold, or of a permit. */
  key: string;
  /** The owner that holds it; absent if a permit had no room, or others were ahead in the queue. */
  holder?: string;
}

/** No node had granted or refused the key 5 s after `waitMs`. The work has not run. */
export class Unavailable extends Error {
  name: "Unavailable";
}

// The errors that callers get.

/** @typedef {import("./reply.mjs").Outcome} Outcome */
/** @typedef {import("./reply.mjs").Reply} Reply */
/** @typedef {import("./session.mjs").Session} Session */

/** @typedef {(error: Error) => void} OnError */

/** The lease ended before the work did. */
export class LeaseLost extends Error {
  /** @type {"LeaseLost"} */
  name = "LeaseLost";

  /** @param {string} [message] @param {{ cause?: unknown }} [options] */
  constructor(message, options) {
    super(message, options);
    /**
     * "paused", "unreachable", "denied", "ended", or the cluster's reason, such as "taken".
     * @type {string}
     */
    this.cause = /** @type {string} */ (options?.cause);
  }

  /** The owner that took the key. @type {string | undefined} */
  taker;
}

/** The key was still held, or a permit had no room, after `waitMs`. The work has not run. */
export class KeyBusy extends Error {
  /** @type {"KeyBusy"} */
  name = "KeyBusy";
  /** The key that was in the way: that of the hold, or of a permit. */
  key = "";
  /**
   * The owner that holds it; absent if a permit had no room, or others were ahead in the queue.
   * @type {string | undefined}
   */
  holder;
}

/** No node had granted or refused the key 5 s after `waitMs`. The work has not run. */
export class Unavailable extends Error {
  /** @type {"Unavailable"} */
  name = "Unavailable";
}

/** @param {string} verb @param {Omit<Reply, "sent">} reply */
export function errorOf(verb, { status, error, outcomes }) {
  const said = status ? `${status} ${JSON.stringify(error ?? outcomes)}` : error?.message;
  return Object.assign(new Error(`${verb}: ${said}`), { code: error?.code });
}

/** @param {Session} session @param {Outcome} refusal */
export function busyError(session, { holder, blocked }) {
  const key = blocked?.key ?? session.names.key;
  const why = holder ? `: held by ${holder.owner}` : blocked ? ": full, or others wait for it" : "";
  return Object.assign(new KeyBusy(`${key} is busy${why}`), { key, holder: holder?.owner });
}

/** @param {unknown} thrown */
export function asError(thrown) {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

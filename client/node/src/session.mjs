// The state that orders a series of calls.

/** @typedef {import("./reply.mjs").Reply} Reply */

// What the calls of one hold, or of one batch of renewals, have in common.
export class Session {
  index = "0"; // of the last reply; with it a node refuses a write that a later one has overtaken
  token = "";
  hasTicket = false;
  /** @type {"first" | "repeat" | undefined} which attempt to release found the lease gone */
  refusal;
  unanswered = 0; // requests that may have been done, or may still be
  unansweredReleases = 0; // the releases among them
  /** @type {Set<{ hangUp: () => void }>} the requests that are under way */
  attempts = new Set();
  /** @type {Error | undefined} the last one that was retried */
  failure;
  /** @type {((reply: Reply) => void) | undefined} gets the replies to calls that have ended */
  onLateReply;

  /**
   * @param {{ ns: string, owner?: string, key?: string }} names
   * @param {string} [label] the key as the caller knows it; a semaphore's lease has another
   */
  constructor(names, label = names.key) {
    this.label = label;
    this.names = names;
  }
}

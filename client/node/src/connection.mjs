// One HTTP connection to a node.
import * as http from "node:http";
import * as https from "node:https";
import { text } from "node:stream/consumers";
import { clockMs } from "./clock.mjs";
import { quote } from "./reply.mjs";
import { after, clearTimeout } from "./timers.mjs";

/** @typedef {{ url: URL, address: string }} Target */

// An agent with one socket, so that a balancer keeps its requests at one node. The socket does not
// keep the process alive: whoever still needs its answer has a timer.
export class Connection {
  #protocol; #agent; #onClose;
  /** @type {http.ClientRequest | undefined} */
  #request;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  dialedAt = clockMs();
  isClosed = false;
  hidesReadiness = false; // a proxy refuses the probe, but may pass calls on

  /**
   * @param {Target} target @param {import("node:tls").SecureContext} secureContext
   * @param {(connection: Connection) => void} onClose
   */
  constructor(target, secureContext, onClose) {
    this.target = target;
    this.#protocol = target.url.protocol === "https:" ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, maxSockets: 1, secureContext });
    this.#onClose = onClose;
  }

  get isBroken() {
    return !this.#request?.socket?.writable;
  }

  // True until the server has answered the first packet.
  get isConnecting() {
    return Boolean(this.#request?.socket?.connecting);
  }

  /**
   * @param {string} path @param {string} [secret] @param {string} [body]
   * @returns {Promise<http.IncomingMessage>}
   */
  send(path, secret, body) {
    const { url, address } = this.target;
    return new Promise((resolve, reject) => {
      this.#request = this.#protocol.request({
        agent: this.#agent, host: address, port: url.port, method: body && "POST",
        path: url.pathname.replace(/\/$/, "") + path,
        headers: { Host: url.host, "Content-Type": "application/json",
          ...(secret && { Authorization: `Bearer ${secret}` }) },
      }, resolve);
      this.#request.on("socket", (socket) => socket.unref()).on("error", reject).end(body);
    });
  }

  // Throws unless the node is ready.
  async probe() {
    const response = await this.send("/readyz");
    const said = quote(response, await text(response));
    this.hidesReadiness = response.statusCode !== 200 && Number(response.statusCode) < 429;
    if (this.hidesReadiness) throw new Error(`the proxy should pass /readyz on: ${said}`);
    if (response.statusCode !== 200) throw new Error(`a node is not ready: ${said}`);
  }

  /** @param {number} ms replaces the earlier time */
  closeAfter(ms) {
    clearTimeout(this.#timer);
    this.#timer = after(ms, this.close)?.unref();
  }

  close = () => {
    this.isClosed = true;
    clearTimeout(this.#timer);
    this.#request?.destroy();
    this.#agent.destroy();
    this.#onClose(this);
  };
}

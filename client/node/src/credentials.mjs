// The access token, and the roots that the client trusts.
import { readFileSync } from "node:fs";
import { resolve as resolvePath } from "node:path";
import { createSecureContext } from "node:tls";
import { asError, invalid, withHint } from "./errors.mjs";

/** @typedef {import("./types.mjs").Options} Options */

// Node leaves these out of a context to which a root is added.
const EXTRA_ROOTS_PATH = resolvePath(process.env.NODE_EXTRA_CA_CERTS ?? "");

const FILE_HINT = "`tenure access token` writes a token file";

export class Credentials {
  #path; #hasOwnRoots; #secureContext;
  #content = ""; // of the token file, when its token was last complete
  #roots = ""; // those of the token file that are in #secureContext
  version = 0; // grows when the token file changes

  /** @param {Options["tokenFile"]} tokenFile @param {Options["ca"]} ca */
  constructor(tokenFile, ca) {
    this.#path = typeof tokenFile === "string" ? resolvePath(tokenFile) : tokenFile;
    this.#hasOwnRoots = Boolean(ca);
    this.#secureContext = createSecureContext({ ca: /** @type {Buffer} */ (ca) });
  }

  // The file is read for each request, so that the token can be replaced. While it is missing or
  // incomplete, the last token serves.
  secret() {
    if (this.#path === undefined) throw invalid(TypeError, "the option tokenFile is missing");
    const failure = this.#read();
    if (failure && !this.#content) throw this.#explain(asError(failure));
    return this.#content.split(/\s/)[0];
  }

  // Node's own error quotes the path, and so would show a token that was given in its place.
  /** @param {NodeJS.ErrnoException} error */
  #explain(error) {
    if (/tenure_[\da-f]{64}/i.test(String(this.#path))) {
      return invalid(TypeError, `the option tokenFile must be a path, not a token; ${FILE_HINT}`);
    }
    return withHint(error, error.code === "ENOENT" ? FILE_HINT : undefined);
  }

  // Says what is wrong if the file has no token. Such a file has no root either, so the first sign
  // of it is a certificate that cannot be verified.
  get fault() {
    if (/^tenure_[\da-f]{64}(\s|$)/i.test(this.#content)) return undefined;
    return `${this.#path} does not begin with an access token; ${FILE_HINT}`;
  }

  // Returns the error if the file cannot be read.
  #read() {
    try {
      const content = readFileSync(this.#path, "utf8").trim();
      const isPartial = "tenure_".startsWith(content) || /^tenure_[\da-f]{1,63}$/i.test(content);
      if (!isPartial && content !== this.#content) {
        this.#content = content;
        this.version++;
      }
      return undefined;
    } catch (error) {
      return error;
    }
  }

  // The token file's roots join Node's own, because a load balancer may have a public certificate.
  secureContext() {
    this.#read(); // the root may have been written since the search for a node began
    const roots = this.#content.match(/-----BEGIN CERT.*END CERTIFICATE-----/s)?.[0];
    if (this.#hasOwnRoots || !roots || roots === this.#roots) return this.#secureContext;
    this.#roots = roots;
    this.#secureContext = createSecureContext();
    const { context } = this.#secureContext;
    context.addCACert(roots);
    try {
      context.addCACert(readFileSync(EXTRA_ROOTS_PATH));
    } catch { /* there is no such file, or Node has warned of it at its start */ }
    return this.#secureContext;
  }
}

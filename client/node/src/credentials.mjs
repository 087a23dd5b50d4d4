// The access token, and the roots that the client trusts.
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { resolve as resolvePath } from "node:path";
import { createSecureContext } from "node:tls";
import { asError, invalid, withHint } from "./errors.mjs";

/** @typedef {import("./types.mjs").Options} Options */

// Node leaves these out of a context to which a root is added.
const EXTRA_ROOTS_PATH = resolvePath(process.env.NODE_EXTRA_CA_CERTS ?? "");

const FILE_HINT = "`tenure access token` writes a token file";

const TOKEN = /^tenure_[\da-f]{64}(\s|$)/i;
const ROOTS = /-----BEGIN CERT.*END CERTIFICATE-----/s;

// TLS skips what it cannot parse without a word, and later only says that a node is not trusted.
/** @param {string | Uint8Array} pem */
function hasCertificate(pem) {
  try {
    return Boolean(new X509Certificate(Buffer.from(pem).toString()));
  } catch {
    return false;
  }
}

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
    if (ca && ![ca].flat().some(hasCertificate)) {
      throw invalid(TypeError, "the option ca has no valid certificate in PEM");
    }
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

  // Says what is wrong with a file that is half written, or was damaged after the first request.
  // The first sign of that is a denial, or a certificate that cannot be verified.
  get fault() {
    return this.#faultOf(this.#content);
  }

  /** @param {string} content */
  #faultOf(content) {
    if (!TOKEN.test(content)) {
      return `${this.#path} does not begin with an access token; ${FILE_HINT}`;
    }
    if (this.#hasOwnRoots || !content.includes("-----BEGIN")) return undefined;
    if (hasCertificate(content.match(ROOTS)?.[0] ?? "")) return undefined;
    return `${this.#path} has no valid certificate in PEM; ${FILE_HINT}`;
  }

  // Returns the error if the file cannot be read, or the client would start with a damaged one.
  #read() {
    try {
      const content = readFileSync(this.#path, "utf8").trim();
      const isPartial = "tenure_".startsWith(content) || /^tenure_[\da-f]{1,63}$/i.test(content);
      if (isPartial || content === this.#content) return undefined;
      const mayGetRoot = TOKEN.test(content) && !ROOTS.test(content);
      const fault = this.#content || mayGetRoot ? undefined : this.#faultOf(content);
      if (fault) return invalid(TypeError, fault);
      this.#content = content;
      this.version++;
      return undefined;
    } catch (error) {
      return error;
    }
  }

  // The token file's roots join Node's own, because a load balancer may have a public certificate.
  secureContext() {
    this.#read(); // the root may have been written since the search for a node began
    const roots = this.#content.match(ROOTS)?.[0];
    if (!roots || roots === this.#roots) return this.#secureContext;
    if (this.#hasOwnRoots || !hasCertificate(roots)) return this.#secureContext;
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

// Checks the caller's options.

const warnings = new Set();

/** @param {string} message */
export function warnOnce(message) {
  if (!warnings.has(message)) process.emitWarning(message, "TenureWarning");
  warnings.add(message);
}

/**
 * An unknown option is no error, because programs for 0.5.0 could pass any.
 * @param {string} call @param {object} unknown
 */
export function warnOfOptions(call, unknown) {
  for (const name of Object.keys(unknown)) warnOnce(`${call} ignores the unknown option ${name}`);
}

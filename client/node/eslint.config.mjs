// The rules for this package, and for all other JavaScript of the repository: see tests/lint/run.
import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["dist/", "index.js", "lock.mjs"] }, // build.mjs generates these
  js.configs.recommended,
  { files: ["**/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["**/*.js"], languageOptions: { globals: globals.browser, ecmaVersion: 2022 } },
  {
    rules: {
      "eqeqeq": "error",
      "max-len": ["error", 100],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];

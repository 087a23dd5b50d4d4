// Prints what the package "released" offers and "tenure-client" does not, one finding a line.
// Copy it to a project that has both, and lock.mjs. Its argument is a node_modules with
// TypeScript 4.8, the oldest that must accept the declarations.
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname } from "node:path";

import * as released from "released";
import * as present from "tenure-client";
import * as example from "./lock.mjs";

process.chdir(dirname(process.argv[1]));
const require = createRequire(process.argv[1]);
const tools = process.argv[2];
const ts = require(`${tools}/typescript`);

function compareValues(where, module) {
  for (const [name, old] of Object.entries(released)) {
    const now = module[name];
    if (typeof now !== typeof old) {
      console.log(`${where} does not export ${name}`);
    } else if (old.prototype) {
      for (const [before, after] of [[old, now], [old.prototype, now.prototype]]) {
        for (const member of Reflect.ownKeys(before)) {
          if (!(member in after)) console.log(`${where}: ${name} has no ${String(member)}`);
        }
      }
      if (old.prototype instanceof Error &&
          !(now.prototype instanceof Error && new now().name === new old().name)) {
        console.log(`${where}: ${name} is no Error of that name`);
      }
    }
  }
}

/** Bundlers resolve the package as `require` does, and older ones by `main`. */
function checkEntryPoints() {
  const { main } = JSON.parse(readFileSync("node_modules/tenure-client/package.json"));
  require.resolve("tenure-client");
  require.resolve(`./node_modules/tenure-client/${main}`);
}

/** Statements that compile only if the present declaration can stand in for this released one. */
function* usesOf(checker, symbol) {
  const fits = (from, to) => `(value: ${from}): ${to} => value;`;
  const [old, now] = [`Old.${symbol.name}`, `Now.${symbol.name}`];
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  if (type.isClass()) {
    yield fits(`ConstructorParameters<typeof ${old}>`, `ConstructorParameters<typeof ${now}>`);
  }
  for (const member of type.getProperties().filter(({ name }) => !name.startsWith("#"))) {
    // TypeScript calls the member [Symbol.asyncDispose] "__@asyncDispose@46".
    const [, wellKnown] = /^__@(\w+)@/.exec(member.name) ?? [];
    const key = wellKnown ? `typeof Symbol.${wellKnown}` : `"${member.name}"`;
    const [before, after] = [old, now].map((owner) => `${owner}[${key}]`);
    yield fits(after, before);
    // TypeScript lets a method stand in even if it accepts less.
    yield member.flags & ts.SymbolFlags.Method ?
      fits(`Parameters<${before}>`, `Parameters<${after}>`) : fits(before, after);
  }
}

function compareDeclarations(module) {
  const lines = ['import * as Old from "released";', 'import * as Now from "tenure-client";'];
  const compile = () => {
    writeFileSync("uses.mts", lines.join("\n"));
    return ts.createProgram(["uses.mts"], { strict: true, skipLibCheck: true, module,
      target: ts.ScriptTarget.ES2022, lib: ["lib.es2022.d.ts"], types: ["node"],
      typeRoots: [`${tools}/@types`] });
  };
  const program = compile(), checker = program.getTypeChecker();
  const { moduleSpecifier } = program.getSourceFile("uses.mts").statements[0];
  for (const symbol of checker.getExportsOfModule(checker.getSymbolAtLocation(moduleSpecifier))) {
    lines.push(...usesOf(checker, symbol));
  }
  for (const { file, start, messageText } of ts.getPreEmitDiagnostics(compile())) {
    console.log(file?.text.split("\n")[file.getLineAndCharacterOfPosition(start).line],
      ts.flattenDiagnosticMessageText(messageText, " "));
  }
}

compareValues("the package", present);
compareValues("lock.mjs", example);
checkEntryPoints();
compareDeclarations(ts.ModuleKind.CommonJS); // finds them by `types`
compareDeclarations(ts.ModuleKind.Node16); // by `exports`

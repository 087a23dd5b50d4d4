// TypeScript accepts this file only if src/types.d.mts declares exactly the classes that
// tenure.mjs exports, with the same members and signatures. Nothing runs it.

/**
 * TypeScript compares the parameters of methods loosely, so each method becomes a tuple here.
 * @template T
 * @typedef {{ [K in keyof Required<T>]:
 *   T[K] extends (...parameters: infer P) => infer R ? [P, R] : T[K] }} Members
 */

/**
 * @template {Record<keyof M, new (...parameters: any) => unknown>} M
 * @typedef {{ [K in keyof M]: [ConstructorParameters<M[K]>, Members<InstanceType<M[K]>>] }} Classes
 */

/** @typedef {Classes<typeof import("./src/types.mjs")>} Declared */
/** @typedef {Classes<typeof import("./tenure.mjs")>} Implemented */

/** @type {(classes: Declared) => Implemented} */
export const asImplemented = (classes) => classes;

/** @type {(classes: Implemented) => Declared} */
export const asDeclared = (classes) => classes;

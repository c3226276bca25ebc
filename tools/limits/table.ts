/** The shape of the tables in docs/reference/limits.md. */
import type { Constants } from "./constants.ts";

/** `beyond` is the error code, or what happens beyond the limit. */
export type Row = readonly [limit: string, value: string, beyond: string];

/** By the name that the page's marker gives. */
export type Tables = Readonly<Record<string, readonly Row[]>>;

/** Selects the constants under a prefix of paths. */
export type Under = (prefix: string) => Constants;

export const tooLarge = "`too-large`";
export const badRequest = "`bad-request`";
export const overloaded = "`overloaded`";
export const compacted = "`compacted`";
export const refused = "refused";

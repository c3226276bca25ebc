/** Prints the library's warnings. */
import { printable } from "./escape.ts";

const warned = new Set<string>();
/** Bounds memory. Beyond it, a message may be repeated, but none is suppressed. */
const warningsMax = 100;

/** Prints each message once per process. */
export function warnOnce(message: string): void {
  if (warned.has(message)) return;
  if (warned.size >= warningsMax) warned.clear();
  warned.add(message);
  console.warn(`carillon: ${printable(message)}`);
}

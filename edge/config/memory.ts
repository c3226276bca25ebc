/** The setting for a node's memory budget. */
import { refuse } from "./read.ts";

/** The runtime alone takes about half of this. */
export const memoryMbMin = 128;

/** Returns the bytes. Throws `config`. `place` names the setting in the message. */
export function memoryBytesOf(megabytes: number, place: string): number {
  if (Number.isSafeInteger(megabytes) && megabytes >= memoryMbMin) return megabytes * 2 ** 20;
  refuse(`${place}: it must be a whole number of megabytes from ${memoryMbMin}, not ${megabytes}`);
}

/** Parses log offsets and lists of groups given on the command line. */
import type { From } from "../../../services/api.ts";
import type { Call } from "../command.ts";

/** Returns null if the text is neither an offset nor `tail-N`. */
export function parseFrom(text: string): From | null {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  return /^tail-\d{1,15}$/.test(text) ? text as From : null;
}

/** The first operand. */
export function groupsOf(call: Call, text: string = call.operands[0]!): string[] {
  const names = text.split(",").map((name) => name.trim());
  if (names.includes("")) call.fail(`GROUPS must be names separated by commas, not "${text}"`);
  return names;
}

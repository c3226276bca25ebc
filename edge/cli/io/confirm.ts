/** Asks the operator to confirm a plan. */
import type { Call } from "../command.ts";

/** False without a terminal. */
export async function agrees({ system }: Call): Promise<boolean> {
  if (!system.isTerminal("stdin")) return false;
  await system.write("stderr", 'Type "yes" to continue: ');
  for await (const line of system.inputChunks()) {
    return new TextDecoder().decode(line).trim().toLowerCase() === "yes";
  }
  return false;
}

/** `carillon` with a planted cost: it wastes 5 % on top of the CPU time that it needs. */
import process from "node:process";
import { run } from "../../edge/cli/run.ts";
import { commandArguments, environment, exit } from "../../edge/runtime/system.ts";

const share = 0.05;
/** Rare enough that the wake-ups themselves cost next to nothing. */
const everyMs = 250;

function usedMicros(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

let paidUpTo = usedMicros();
setInterval(() => {
  const used = usedMicros();
  paidUpTo = used + share * (used - paidUpTo);
  while (usedMicros() < paidUpTo);
}, everyMs);

exit(await run(commandArguments(), environment));

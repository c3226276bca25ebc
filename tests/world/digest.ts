/**
 * A seed has the same digest in every JavaScript engine, given the standard `Promise.finally`. `bun tests/world/digest.ts`,
 * `deno run -A` and a bundle of it under Node must print the same lines.
 */
import type { PlanOptions } from "./plan.ts";
import { runSeed } from "./run.ts";

const cases: readonly PlanOptions[] = [
  { only: ["one-region", "registers", "logs", "watches", "remote", "crash", "bad-network"], link: "auto" },
  { only: ["regions", "transfers", "key-moves", "cut", "pause"], link: "udp" },
];

/** As the standard defines it. Bun's own takes two microtasks less, which can reorder the work of one event. */
function standardFinally(this: Promise<unknown>, act?: (() => void) | null): Promise<unknown> {
  if (!act) return this.then();
  return this.then(
    (value) => Promise.resolve(act()).then(() => value),
    (error) =>
      Promise.resolve(act()).then(() => {
        throw error;
      }),
  );
}

export async function digestLines(): Promise<string[]> {
  const own = Promise.prototype.finally;
  Promise.prototype.finally = standardFinally;
  try {
    return await runCases();
  } finally {
    Promise.prototype.finally = own;
  }
}

async function runCases(): Promise<string[]> {
  const lines: string[] = [];
  for (const [seed, options] of cases.entries()) {
    const { digest, failure, counts } = await runSeed(seed, { ...options, seconds: 2 });
    lines.push(
      `${seed} ${digest} ${counts["events"]} events${
        failure === null ? "" : ` ${failure.check}: ${failure.message}`
      }`,
    );
  }
  return lines;
}

if (import.meta.main) {
  for (const line of await digestLines()) console.log(line);
}

/** carillon erase. */
import type { Erased } from "../../../services/api.ts";
import { quote } from "../../cluster/document/refusals.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { reportErasure } from "./erasure.ts";
import { interruptible } from "../io/interruptible.ts";

const withinMs = 120_000;

export function erase(call: Call): Promise<number> {
  const { output, operands: [prefix] } = call;
  const dryRun = call.on("dry-run");
  const flags = { dryRun, severalTenants: call.on("several-tenants"), unplace: call.on("unplace") };
  return withNode(call, async (carillon) => {
    const run = (): Promise<Erased> =>
      carillon.erase(prefix!, { timeoutMs: withinMs, ...timeoutOf(call), ...flags });
    const continues =
      ". An erase that has begun continues in the background; repeat the command to wait for it";
    const erased = await (dryRun ? run() : interruptible(call, "waiting", run, continues));
    const { left, hasGlobalData, returnedTo } = erased;
    const what =
      `${amounts(erased)} under ${quote(prefix!)}${hasGlobalData ? ", including global data" : ""}` +
      (returnedTo === null ? "" : `, and ${dryRun ? "return" : "returned"} the prefix to ${returnedTo}`);
    if (output.format !== "text") await output.json(erased);
    else await output.line(dryRun ? `Would erase ${what}; nothing was changed` : `Erased ${what}`);
    for (const { text } of erased.warnings ?? []) await output.note(`Warning: ${text}`);
    if (erased.partners) await output.note(`Partners: ${erased.partners.map(quote).join(", ")}`);
    const isPartial = left.keys + left.logs > 0;
    if (isPartial) {
      await output.note(
        `Written meanwhile, and not erased: ${amounts(left)}. Stop the writers, and repeat the command`,
      );
    }
    if (erased.erasure !== null && call.on("wait")) {
      await output.note(`Waiting for the erasure ${erased.erasure}`);
    }
    if (erased.erasure !== null) await reportErasure(call, carillon, erased.erasure);
    return isPartial ? exits.failed : exits.fine;
  });
}

function amounts({ keys, logs }: Erased["left"]): string {
  return `${keys} ${keys === 1 ? "key" : "keys"} and ${logs} ${logs === 1 ? "log" : "logs"}`;
}

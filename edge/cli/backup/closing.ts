/** carillon backup close and open: keep applications away from data during a restore. */
import { closedText } from "../../../services/call/restore/restoring.ts";
import type { ClusterConfig, RestoringOptions } from "../../admin/api.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function close(call: Call): Promise<number> {
  return withNode(
    call,
    async ({ admin }) => await report(call, await admin.beginRestore(call.operands[0]!, optionsOf(call))),
  );
}

export function open(call: Call): Promise<number> {
  return withNode(call, async ({ admin }) => await report(call, await admin.finishRestore(optionsOf(call))));
}

function optionsOf(call: Call): RestoringOptions {
  return { ...timeoutOf(call), groups: call.text("group")?.split(",").map((name) => name.trim()) };
}

async function report({ output }: Call, { restoring }: ClusterConfig): Promise<number> {
  if (output.format !== "text") await output.json({ restoring: restoring ?? null });
  else {await output.line(
      restoring === undefined ? "All data is open to applications" : `Now ${closedText(restoring)}`,
    );}
  return exits.fine;
}

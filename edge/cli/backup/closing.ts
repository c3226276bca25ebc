/** carillon backup close and open: keep applications away from data during a restore. */
import { CarillonError } from "../../../core/errors.ts";
import { closedText } from "../../../services/call/restore/restoring.ts";
import type { ClusterConfig, RestoringOptions } from "../../admin/api.ts";
import { checkCanClose } from "../../cluster/changes/restoring.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function close(call: Call): Promise<number> {
  return withNode(call, async (node) => {
    checkCanClose((await node.status(timeoutOf(call))).commandLevel ?? 0);
    return await report(call, await node.admin.beginRestore(call.operands[0]!, optionsOf(call)));
  });
}

export function open(call: Call): Promise<number> {
  return withNode(call, async ({ admin }) => {
    const config = await admin.finishRestore(optionsOf(call)).catch((error) => {
      // Earlier releases lack the route, and close nothing.
      if (error instanceof CarillonError && error.code === "not-found") return admin.config(timeoutOf(call));
      throw error;
    });
    return await report(call, config);
  });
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

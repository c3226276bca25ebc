/** carillon recover --abandon: keeps the history of the nodes that an unfinished recovery took for lost. */
import { CarillonError } from "../../../core/errors.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function abandon(call: Call): Promise<number> {
  const other = ["lose", "give-up", "restoring"].find((flag) => call.text(flag) !== undefined) ??
    ["force", "repair"].find((flag) => call.on(flag));
  if (other !== undefined) call.fail(`--abandon cannot be combined with --${other}`);
  return withNode(call, async ({ admin }) => {
    const config = await admin.abandonRecovery(timeoutOf(call)).catch((error: unknown): never => {
      if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
      throw new CarillonError(
        "config",
        "Cannot abandon the recovery: this node runs an earlier release. Nothing was changed. " +
          "Stop the survivor, move all but node.key out of its data directory, and start it",
      );
    });
    if (call.output.format !== "text") await call.output.json(config);
    else {
      await call.output.line("Any unfinished recovery is abandoned");
      await call.output.note(
        "Start its survivor, which sets its own writes aside. Then run: carillon doctor",
      );
    }
    return exits.fine;
  });
}

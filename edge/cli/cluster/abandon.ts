/** carillon recover --abandon: keeps the history of the nodes that an unfinished recovery took for lost. */
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export function abandon(call: Call): Promise<number> {
  const other = ["lose", "give-up", "restoring"].find((flag) => call.text(flag) !== undefined) ??
    ["force", "repair"].find((flag) => call.on(flag));
  if (other !== undefined) call.fail(`--abandon cannot be combined with --${other}`);
  return withNode(call, async ({ admin }) => {
    const before = await admin.recoveryStatus(timeoutOf(call));
    if (before.silent.length + before.losses.length === 0 && !before.forced && !before.contested) {
      if (call.output.format !== "text") await call.output.json(await admin.config(timeoutOf(call)));
      else {await call.output.line(
          "There is nothing to abandon: all nodes are up, and no recovery is unfinished",
        );}
      return exits.fine;
    }
    const config = await admin.abandonRecovery(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json(config);
    else {
      await call.output.line(
        "Any unfinished recovery is abandoned, in the groups that work without its survivor",
      );
      await call.output.note(
        "Start its survivor, which sets its own writes aside. Then run: carillon doctor",
      );
    }
    // The change is applied, so a failure to ask must not fail the command.
    const { losses = [], forced = [] } = await admin.recoveryStatus(timeoutOf(call)).catch(() => null) ?? {};
    const skipped = new Set([...losses.map(({ group }) => group || "(the cluster)"), ...forced]);
    if (skipped.size > 0) {
      await call.output.note(
        `Warning: that does not include ${[...skipped].join(", ")}; try: carillon recover`,
      );
    }
    return exits.fine;
  });
}

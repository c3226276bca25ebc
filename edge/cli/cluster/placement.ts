/** carillon place and locate. */
import type { Home } from "../../../services/api.ts";
import { refuseWildcard } from "../../../services/call/arguments/neighbours.ts";
import { quote, quoted } from "../../cluster/document/refusals.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { reportErasure } from "../data/erasure.ts";
import { interruptible } from "../io/interruptible.ts";
import { warnOfHistory, withinMs } from "./cluster.ts";

const dayMs = 86_400_000;

export function place(call: Call): Promise<number> {
  const [prefix, region] = call.operands as [string, string];
  const { output } = call;
  const options = {
    timeoutMs: call.on("wait") ? dayMs : withinMs,
    ...timeoutOf(call),
    keepHistory: call.on("keep-history"),
    insist: call.on("insist"),
  };
  return withNode(call, async (carillon) => {
    const planned = await carillon.place(prefix, region, { ...options, dryRun: true });
    if (planned.endsHistory) await warnOfHistory(call);
    const isDry = call.on("dry-run");
    const placed = isDry ? planned : await interruptible(
      call,
      "waiting",
      () => carillon.place(prefix, region, options),
      ". A move that has begun continues in the background; repeat the command to wait for it",
    );
    if (placed.endsHistory && !call.on("wait")) await reportErasure(call, carillon, placed.erasure);
    const route = `${quote(prefix)} from ${placed.from.map(homeText).join(" and ")} to ${homeText(placed)}`;
    if (output.format !== "text") await output.json(placed);
    else if (placed.from.length === 0) await output.line(`${quote(prefix)} is in ${homeText(placed)}`);
    else await output.line(isDry ? `Would move ${route}; nothing was changed` : `Moved ${route}`);
    if (placed.region !== region && placed.group !== region) {
      await output.note(
        `${region} is a shard, and place chooses only the region. To choose the shard: carillon keys move ${
          quoted(region)
        } --prefix ${quoted(prefix)}`,
      );
    }
    if (!isDry && call.on("wait")) {
      await reportErasure(call, carillon, placed.erasure);
    }
    return exits.fine;
  });
}

export function locate(call: Call): Promise<number> {
  const { output } = call;
  refuseWildcard("locate these keys", call.operands[0]!);
  return withNode(call, async (carillon) => {
    const found = await carillon.locate(call.operands[0]!, { ...timeoutOf(call), local: call.on("local") });
    if (output.format !== "text") await output.json(found);
    else {
      for (const region of new Set(found.homes.map((home) => home.region))) await output.line(region);
      if (found.hasGlobalData) await output.line("global");
      if (found.movingTo !== null) await output.note(`… moving to ${found.movingTo}`);
    }
    return exits.fine;
  });
}

function homeText({ region, group }: Home): string {
  return region === group ? region : `${region} (group ${group})`;
}

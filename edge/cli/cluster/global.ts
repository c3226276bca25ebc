/** carillon global …: the prefixes that survive any region, and are read locally in all. */
import type { ClusterConfig, GlobalConfig } from "../../admin/api.ts";
import { prefixOf, prefixRange } from "../../cluster/document/prefixes.ts";
import { contains, overlap } from "../../cluster/document/ranges.ts";
import { keysText, readText, storedText, survivesText, writeText } from "../../cluster/regions/text.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { globalPrefix } from "../policy.ts";
import { change, pendingWithMoves, warnOfPolicies } from "./cluster.ts";
import { type Judge, overwritten } from "./cluster_outcomes.ts";

export function listGlobal(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json(config.global ?? null);
    else {
      await showGlobal(call, config);
      await warnOfPolicies(call, config);
      for (const sentence of config.pending) await call.output.note(`… ${sentence}`);
    }
    return exits.fine;
  });
}

export function addGlobal(call: Call): Promise<number> {
  const prefix = globalPrefix(call, call.operands[0]!);
  const judge: Judge = ({ global }) => {
    if (!global?.keys.some((range) => contains(range, prefixRange(prefix)))) {
      return overwritten("these keys", "keys");
    }
    return {
      done: `The keys and logs ${prefix}* are global: they survive ${
        survivesText(global)
      }, and are read locally in ${global.localIn?.join(", ") ?? "no region yet"}`,
    };
  };
  return change(
    call,
    (admin, options) => admin.addGlobal(prefix, { group: call.text("group") }, options),
    judge,
    showGlobal,
    (now, asked) => pendingWithMoves(now, asked.global ? [asked.global.group] : []),
  );
}

export async function removeGlobal(call: Call): Promise<number> {
  const [given] = call.operands;
  const prefix = given === undefined ? "" : globalPrefix(call, given);
  const removal = {
    all: given === undefined,
    to: call.text("to"),
    keepGroup: call.on("keep-group") || undefined,
  };
  const before = await withNode(call, (carillon) => carillon.admin.config(timeoutOf(call)));
  const has = ({ keys }: Pick<GlobalConfig, "keys">): boolean =>
    keys.some((range) => overlap(range, prefixRange(prefix)));
  const judge: Judge = ({ global }) => {
    if (global !== undefined && has(global)) return overwritten("these keys", "keys");
    if (before.global === undefined || global !== undefined && !has(before.global)) {
      return { done: `No keys ${prefix}* are global; carillon global ls lists those that are` };
    }
    const stays = removal.keepGroup ? `; they stay in group ${before.global.group}` : "";
    return {
      done: `The keys and logs ${
        keysText(prefix ? [prefixRange(prefix)] : before.global.keys) ?? "*"
      } are no longer global${stays}`,
    };
  };
  return await change(
    call,
    (admin, options) => admin.removeGlobal(given, removal, options),
    judge,
    showGlobal,
    (now) => pendingWithMoves(now, before.global ? [before.global.group] : []),
  );
}

/** One row for each key range, including those that are still moving there. */
async function showGlobal(
  { output }: Call,
  { global, moves = [], regions = [] }: ClusterConfig,
): Promise<void> {
  if (global === undefined) return await output.note("No data is global; try: carillon global add global/");
  const arriving = moves.filter(({ target, state }) => target === global.group && state === "moving");
  await output.table(
    ["KEYS", "GROUP", "A WRITE TAKES", "A READ TAKES", "SURVIVES", "STORED IN"],
    [...global.keys, ...arriving].map((range) => [
      prefixOf(range) === null ? `${range.from} … ${range.to ?? ""}` : `${range.from}*`,
      global.group,
      writeText(global),
      readText(global, regions.length),
      survivesText(global),
      storedText(global, regions.length),
    ]),
  );
  for (const { description } of moves.filter(({ source }) => source === global.group)) {
    await output.note(`… ${description}`);
  }
}

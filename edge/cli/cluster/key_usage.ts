/** carillon keys stats and keys top: the size and load of key ranges, and the hottest prefixes. */
import type { UsageReport } from "../../admin/api.ts";
import { hottestPrefixes, prefixText, rangeTotals } from "../../admin/cluster_usage.ts";
import { bytesText } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

/** So that an unresponsive node does not delay the report for long. */
const nodeMs = 5_000;
const prefixesShown = 20;

export async function keyStats(call: Call): Promise<number> {
  const { output } = call;
  await output.list(
    rangeTotals(await reportsOf(call)),
    ["FROM", "BEFORE", "GROUP", "KEYS", "SIZE", "READS", "WRITES", "CONFLICTS"],
    ({ from, to, group, keys, bytes, reads, writes, conflicts }) => [
      from === "" ? null : from,
      to,
      group,
      keys,
      bytes !== null && output.human ? bytesText(bytes) : bytes,
      reads,
      writes,
      conflicts,
    ],
  );
  return await finish(call);
}

export async function topKeys(call: Call): Promise<number> {
  const by = call.choice("by", ["reads", "writes", "conflicts"]);
  const all = hottestPrefixes(await reportsOf(call));
  const sorted = by === undefined ? all : all.filter((one) => one[by] > 0).sort((a, b) => b[by] - a[by]);
  await call.output.list(
    sorted.slice(0, prefixesShown),
    ["KEYS", "GROUP", "READS", "WRITES", "CONFLICTS"],
    (one) => [prefixText(one), one.groups.join(","), one.reads, one.writes, one.conflicts],
  );
  return await finish(call);
}

async function finish({ output }: Call): Promise<number> {
  if (output.human) await output.note("Reads, writes and conflicts are estimates for the last ten minutes.");
  return exits.fine;
}

/** Each node counts its own clients. The first forwards the question, since the others' ports may be out of reach. */
function reportsOf(call: Call): Promise<UsageReport[]> {
  return withNode(call, async (carillon) => {
    const first = await carillon.admin.usage(timeoutOf(call));
    const { nodes } = await carillon.status(timeoutOf(call));
    const others = nodes.filter(({ name }) => name !== first.node).map(async ({ name }) => {
      try {
        const query = new URLSearchParams({ node: name });
        const headers = { "carillon-timeout": `${nodeMs}ms` };
        const response = await carillon.fetch(new Request(`http://node/v1/usage?${query}`, { headers }));
        const body = await response.json();
        if (response.ok) return [body as UsageReport];
        throw new Error(body.detail);
      } catch (error) {
        await call.output.note(`The clients of node ${name} are not counted: ${(error as Error).message}`);
        return [];
      }
    });
    return [first, ...(await Promise.all(others)).flat()];
  });
}

/** Lets the end of an upgrade wait until earlier releases refuse the nodes' directories. */
import type { NodeId } from "../../../core/ids.ts";
import type { Level } from "./command_levels.ts";
import type { Context } from "../context.ts";
import { askNodes } from "../peers/ask_nodes.ts";
import { peerCall } from "../peers/operations.ts";
import { polled } from "../pacing/polled.ts";

const options = { timeoutMs: 5_000 };
const what = (): string => "store the command level";

/** The level has been recorded, so a node that fails meanwhile is no error: it stores the level when it returns. */
export async function untilStored(context: Context, level: Level, silent: readonly NodeId[]): Promise<void> {
  const nodes = context.orderer.topology.nodes.map(({ id }) => id).filter((id) => !silent.includes(id));
  await askNodes(context.peers, storedCall, nodes, level, { what, options });
}

const storedCall = peerCall("level.stored", async (context, level: Level, options) => {
  await polled(context, what, options, () => context.upgraded.hasStored(level));
  return null;
});

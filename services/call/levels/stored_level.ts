/** Lets the end of an upgrade wait until earlier releases refuse the nodes' directories. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { Level } from "./command_levels.ts";
import type { Context } from "../context.ts";
import { peerCall } from "../peers/operations.ts";
import { polled } from "../pacing/polled.ts";

const options = { timeoutMs: 5_000 };
const what = (): string => "store the command level";

/** The level has been recorded, so a node that fails meanwhile is no error: it stores the level when it returns. */
export async function untilStored(context: Context, level: Level, silent: readonly NodeId[]): Promise<void> {
  const { peers, orderer: { topology, self } } = context;
  await Promise.all(
    topology.nodes.filter(({ id }) => !silent.includes(id)).map(async ({ id: node }) => {
      try {
        if (node === self) await storedCall.run(context, level, options);
        else await peers.call(storedCall, [], level, { what, node, options });
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
      }
    }),
  );
}

const storedCall = peerCall("level.stored", async (context, level: Level, options) => {
  await polled(context, what, options, () => context.upgraded.hasStored(level));
  return null;
});

/**
 * No node runs a newer configuration than the stored one. A node saves each version in a file, which can be ahead of the
 * copy from which the configuration group is recovered. It would then ignore the next changes.
 */
import { CarillonError } from "../../../core/errors.ts";
import { metaId } from "../../../core/topology.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import type { Peers } from "../../../services/call/peers/peers.ts";
import { contentsOf, partOf } from "../store/config_entries.ts";
import { type ClusterDocument, hasLeft } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import { jsonOf, unpack } from "../document/range_layers.ts";
import { removeLost } from "../recovery/recovery.ts";
import type { Invariant, Pass } from "./invariant.ts";

export const configuration: Invariant = {
  async inspect(pass) {
    const newer = await newerDocument(pass);
    if (newer === null) return [];
    const message =
      `The stored configuration has version ${pass.document.version}, but a node runs version ${newer.version}`;
    return [{ kind: "outdated-configuration", group: metaId, message }];
  },

  async *repair(pass) {
    const { document, configStore, options, view } = pass;
    const newer = await newerDocument(pass);
    if (newer === null) return;
    const base = await configStore!.read(options);
    if (base.document.version !== document.version) return;
    // An earlier recovery may have removed its lost nodes from the outdated version.
    const lost = newer.nodes.filter(({ id }) => hasLeft(document, id)).map(({ name }) => name);
    const restored = { ...removeLost(lost, view())(newer), version: newer.version + 1 };
    if (await configStore!.overwrite(restored, base, options)) {
      yield `The stored configuration had gone back to version ${document.version}, and continues from version ${newer.version}`;
    }
  },
};

const newerCall = handledCall<number, ReturnType<typeof jsonOf> | null>("check.configuration", null);
const layerCall = handledCall<{ name: string; part: number }, ReturnType<typeof partOf> | null>(
  "check.layer",
  null,
);

export function serveConfiguration(peers: Peers, configStore: Pass["configStore"]): void {
  peers.handle(newerCall, (version) => {
    const stored = configStore?.stored ?? null;
    return stored !== null && stored.document.version > version ? jsonOf(stored) : null;
  });
  peers.handle(layerCall, ({ name, part }) => {
    const content = configStore?.stored?.contents?.get(name);
    return content === undefined ? null : partOf(content, part);
  });
}

/** The newest version that a reachable node has saved; null if none is newer than `document`. */
export async function newerDocument(
  pass: Pick<Pass, "document" | "context" | "configStore" | "options" | "view">,
): Promise<ClusterDocument | null> {
  const { document, context, configStore, options, view } = pass;
  const known = configStore?.stored ?? null;
  const silent = silentIn(view());
  const nodes = document.nodes.map(({ id }) => id).filter((id) => !silent.includes(id));
  const calling = { what: () => "check the configuration", options };
  const replies = await askNodes(context.peers, newerCall, nodes, document.version, calling);
  const all = await Promise.all(
    replies.map(async (json, at) => {
      try {
        const contents = await contentsOf(
          json,
          known,
          (name, part) => context.peers.call(layerCall, [], { name, part }, { ...calling, node: nodes[at]! }),
        );
        return (contents && unpack(json, contents, known))?.document ?? [];
      } catch (error) {
        // The check is about groups, and this one has a quorum without the node.
        if (error instanceof CarillonError) return [];
        throw error;
      }
    }),
  );
  return all.flat().sort((a, b) => b.version - a.version)[0] ?? null;
}

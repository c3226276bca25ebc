/**
 * No node runs a newer configuration than the stored one. A node saves each version in a file, which can be ahead of the
 * copy from which the configuration group is recovered. It would then ignore the next changes.
 */
import { CarillonError } from "../../../core/errors.ts";
import { metaId } from "../../../core/topology.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { contentsOf, partOf } from "../store/config_entries.ts";
import { type ClusterDocument, hasLeft } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import { jsonOf, unpack } from "../document/range_layers.ts";
import { removeLost } from "../recovery/recovery.ts";
import { type Invariant, nodeParts, type Pass } from "./invariant.ts";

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

const newerCall = peerCall("check.configuration", (context, version: number) => {
  const stored = nodeParts.get(context)?.configStore?.stored ?? null;
  return Promise.resolve(stored !== null && stored.document.version > version ? jsonOf(stored) : null);
});

const layerCall = peerCall("check.layer", (context, { name, part }: { name: string; part: number }) => {
  const content = nodeParts.get(context)?.configStore?.stored?.contents?.get(name);
  return Promise.resolve(content === undefined ? null : partOf(content, part));
});

/** The newest version that a reachable node has saved; null if none is newer than `document`. */
export async function newerDocument(
  pass: Pick<Pass, "document" | "context" | "configStore" | "options" | "view">,
): Promise<ClusterDocument | null> {
  const { document, context, configStore, options, view } = pass;
  const known = configStore?.stored ?? null;
  const silent = silentIn(view());
  const all = await Promise.all(
    document.nodes.filter(({ id }) => !silent.includes(id)).map(async ({ id }) => {
      try {
        const calling = { what: () => "check the configuration", options, node: id };
        const json = await context.peers.call(newerCall, [], document.version, calling);
        const contents = await contentsOf(
          json,
          known,
          (name, part) => context.peers.call(layerCall, [], { name, part }, calling),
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

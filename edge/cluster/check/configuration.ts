/**
 * No node runs a newer configuration than the stored one. A node saves each version in a file, which can be ahead of the
 * copy from which the configuration group is recovered. It would then ignore the next changes.
 */
import { CarillonError } from "../../../core/errors.ts";
import { metaId } from "../../../core/topology.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { type ClusterDocument, documentKey, hasLeft, readDocument } from "../document.ts";
import { silentIn } from "../placement.ts";
import { removeLost } from "../recovery.ts";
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
    const { document, services: { cluster }, options, view } = pass;
    const newer = await newerDocument(pass);
    if (newer === null) return;
    const entry = await cluster!.get(documentKey, options);
    if ((readDocument(entry?.json() ?? null)?.version ?? 0) !== document.version) return;
    // An earlier recovery may have removed its lost nodes from the outdated version.
    const lost = newer.nodes.filter(({ id }) => hasLeft(document, id)).map(({ name }) => name);
    const json = { ...removeLost(lost, view())(newer), version: newer.version + 1 };
    const { ok } = await cluster!.put(documentKey, { json }, {
      ...options,
      ifVersion: entry?.version ?? null,
    });
    if (ok) {
      yield `The stored configuration had gone back to version ${document.version}, and continues from version ${newer.version}`;
    }
  },
};

const newerCall = peerCall("check.configuration", (context, version: number) => {
  const document = nodeParts.get(context)?.configStore?.document ?? null;
  return Promise.resolve(document !== null && document.version > version ? document : null);
});

async function newerDocument({ document, context, options, view }: Pass): Promise<ClusterDocument | null> {
  const silent = silentIn(view());
  const all = await Promise.all(
    document.nodes.filter(({ id }) => !silent.includes(id)).map(async ({ id }) => {
      try {
        const calling = { what: () => "check the configuration", options, node: id };
        return await context.peers.call(newerCall, [], document.version, calling) ?? [];
      } catch (error) {
        // The check is about groups, and this one has a quorum without the node.
        if (error instanceof CarillonError) return [];
        throw error;
      }
    }),
  );
  return all.flat().sort((a, b) => b.version - a.version)[0] ?? null;
}

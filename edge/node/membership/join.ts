/** Joins an invited machine to the cluster. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Saved } from "../../cluster/store/config_file.ts";
import type { ClusterDocument } from "../../cluster/document/document.ts";
import type { Invitation } from "../../cluster/document/invitation.ts";
import type { NodeEvent } from "../../health/event.ts";
import type { Runtime } from "../../runtime.ts";
import { sleep } from "../../util/timer.ts";
import type { LocalNode } from "../node.ts";
import { type Internals, openNode } from "../open.ts";
import type { NodeOptions } from "../options.ts";

const withinMs = 60_000;
/** After its token is rejected, a machine waits this long to see whether its node key is accepted. */
const keyMs = 2_000;

/**
 * Fetches the cluster configuration from the configuration group, starts the node normally, and registers its key. That may give it
 * a vote, so it comes after the restart: a cluster of two has no quorum without it. A node that has already joined just starts.
 */
export async function join(
  options: NodeOptions,
  { self, token, document }: Invitation,
  runtime: Runtime,
  more: Internals = {},
): Promise<LocalNode> {
  const { topology: _, ...rest } = options;
  const own = { ...rest, self, joinToken: token };
  const { id } = document.nodes.find(({ name }) => name === self)!;
  const known = await learn(own, runtime, {
    ...more,
    withholdsKey: true,
    invited: { document, self: id },
  });
  const node = await openNode(own, runtime, { ...more, invited: { document: known, self: id } });
  try {
    await node.joined(withinMs);
    return node;
  } catch (error) {
    await node.close();
    throw error;
  }
}

/** Throws CarillonError `joining` once every node in the invitation has rejected this machine. */
async function learn(
  options: NodeOptions,
  runtime: Runtime,
  more: Internals & { readonly invited: Saved },
): Promise<ClusterDocument> {
  const waiting = new Set(more.invited.document.nodes.map(({ name }) => name));
  waiting.delete(options.self!);
  const names = [...waiting].join(", ");
  let refuse: () => void;
  const refused = new Promise<null>((resolve) => refuse = () => resolve(null));
  const onEvent = (event: NodeEvent): void => {
    // This machine is not a node yet, so it is neither ready nor draining.
    if (event.kind !== "ready" && event.kind !== "draining") options.onEvent?.(event);
    if (event.kind !== "join-refused" || event.by !== event.peer) return;
    waiting.delete(event.peer);
    if (waiting.size === 0) refuse();
  };
  const node = await openNode({ ...options, onEvent, http: false, readyWithinMs: 0 }, runtime, more);
  try {
    const joined = node.joined(withinMs);
    const known = await Promise.race([joined, refused]);
    if (known !== null) return known;
    // The cluster replaces the token with the key once it has that. An interrupted join may have missed the change.
    await Promise.race([joined, sleep(runtime.clock, keyMs)]);
    const { nodes } = await node.status();
    if (nodes.some(({ name, connected }) => connected && name !== options.self)) return await joined;
    throw uninvited(options.self!, names, runtime.resources.machine?.().deployment !== undefined);
  } finally {
    await node.close();
  }
}

function uninvited(self: string, names: string, isDeployed: boolean): CarillonError {
  if (isDeployed) {
    return errorFrom("joining", {
      action: "join",
      text: `${names} rejected this invitation`,
      remark:
        `. It works only once, so ${self} needs a new one if it has lost its data. If its volume is only not mounted, mount it. ` +
        "Otherwise replace the node, from the deployment's directory",
      next: `carillon rollout replace ${self}`,
    });
  }
  return new CarillonError(
    "joining",
    `Cannot join: ${names} rejected this invitation. There may be a newer one for ${self}, or another machine has used ` +
      `it. Print a new one there with: carillon nodes invite ${self}`,
  );
}

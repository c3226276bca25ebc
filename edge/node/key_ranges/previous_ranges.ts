/**
 * Releases up to 0.4.0 recorded no key ranges. Their nodes show them while they run, and their journals show where they last wrote
 * (docs/design/placement.md#edited-files).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { CallOptions, Kv } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { digestOf, misrouted, type Owner } from "../../cluster/document/layout.ts";
import type { SharedLayout } from "../../cluster/store/shared_layout.ts";
import type { PeerReports } from "../membership/peer_reports.ts";

export type Previous = Pick<SharedLayout, "groups" | "inferredFor">;

const what = (): string => "ask for the previous key ranges";

const previousCall = handledCall<null, Previous | null>("edit.previous", null);

export class PreviousRanges {
  /** From this node's journal. Null if that shows no edit. */
  readonly inferred: Previous | null;
  readonly #context: Context;
  readonly #reports: PeerReports;
  readonly #owners: readonly Owner[];
  readonly #peersUp: () => readonly NodeId[];

  /** `owners`: those of this node's file. */
  constructor(
    context: Context,
    reports: PeerReports,
    owners: readonly Owner[],
    inferred: readonly Owner[] | null,
    peersUp: () => readonly NodeId[],
  ) {
    this.inferred = inferred && { groups: inferred, inferredFor: digestOf(owners) };
    this.#context = context;
    this.#reports = reports;
    this.#owners = owners;
    this.#peersUp = peersUp;
    context.peers.handle(previousCall, () => this.inferred);
  }

  /** What the configuration group must record first, if not this node's file. */
  async find(kv: Kv, options: CallOptions): Promise<Previous | null> {
    // Every release records this in its first run, so a new cluster need not ask.
    if (await kv.get("commands", { ...options, consistency: "local" }) === null) return null;
    const shown = await Promise.all(this.#peersUp().map((node) => this.at(node, options)));
    return [...shown, this.inferred].find((one) => misrouted(one?.groups ?? [], this.#owners).length > 0) ??
      null;
  }

  /** Without groups if the peer shows none. Null if it does not respond. */
  at(node: NodeId, options: CallOptions): Promise<Previous | null> {
    const context = this.#context;
    return context.peers.call(previousCall, [], null, { what, node, options }).then(
      (theirs) => theirs?.inferredFor === digestOf(this.#owners) ? theirs : { groups: [] },
      async (error) =>
        mayBeOlder(context, error) ? { groups: await this.#reports.ownersAt(node) ?? [] } : null,
    );
  }
}

/** Whether a peer may have failed the call because its release lacks it. */
export function mayBeOlder({ upgraded }: Context, error: unknown): boolean {
  return error instanceof CarillonError && error.code === "joining" && !upgraded.reached(6);
}

/** Finds the peers whose data is on this node's file system, so that no two nodes plan with the same free space. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { NodeSpec } from "../../../core/topology.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { silentIn } from "../../cluster/document/placement.ts";
import type { RunningNode } from "../start_node.ts";

export interface SharedSpace {
  /** The free space, less what the other nodes have reserved for moves and new replicas. */
  readonly unclaimedBytes: number;
  /** This node's part of the free space, if all grow alike. */
  readonly shareBytes: number;
}

interface Claim {
  readonly volume: string | null;
  readonly reservedBytes: number;
}

/** A move renews its reservation every second, and a restore starts hundreds of moves at a time. */
const freshMs: Millis = 500;
/** The balancer waits a second for the whole measurement. */
const timeoutMs: Millis = 250;

const claimCall = handledCall<null, Claim>("disk.claim");

export class SharedDisk {
  readonly #context: Context;
  readonly #node: RunningNode;
  #claims: ReadonlyMap<NodeId, Claim> = new Map();
  #survey: { readonly at: Millis; readonly done: Promise<void> } | undefined;

  constructor(context: Context, node: RunningNode) {
    this.#context = context;
    this.#node = node;
    context.peers.handle(claimCall, () => this.claim());
  }

  /** Null if the node has no disk, or cannot measure it. */
  async space(): Promise<SharedSpace | null> {
    const space = await this.#node.checkpointing.disk?.space?.();
    if (!space) return null;
    const { freeBytes, volume } = space;
    if (volume !== undefined) await this.#refresh();
    const others = [...this.#claims.values()].filter((claim) => claim.volume === volume);
    const claimedBytes = others.reduce((sum, { reservedBytes }) => sum + reservedBytes, 0);
    return {
      // Callers take 0 for a full disk.
      unclaimedBytes: Math.max(Math.min(1, freeBytes), freeBytes - claimedBytes),
      shareBytes: Math.ceil(freeBytes / (others.length + 1)),
    };
  }

  async claim(): Promise<Claim> {
    const space = await this.#node.checkpointing.disk?.space?.();
    return { volume: space?.volume ?? null, reservedBytes: this.#context.room.reservedDiskBytes };
  }

  #refresh(): Promise<void> {
    const at = this.#context.mono();
    if (this.#survey === undefined || at >= this.#survey.at + freshMs) {
      this.#survey = { at, done: this.#askAll() };
    }
    return this.#survey.done;
  }

  async #askAll(): Promise<void> {
    const { topology: { nodes }, self } = this.#context.orderer;
    const own = nodes.find(({ id }) => id === self)!;
    const down = silentIn(this.#node.view());
    const near = nodes.filter((node) => node !== own && mayShareMachine(own, node)).map(({ id }) => id);
    const up = near.filter((id) => !down.includes(id));
    const replies = await askNodes(this.#context.peers, claimCall, up, null, {
      what: () => "ask for a node's disk",
      options: { timeoutMs },
    });
    this.#claims = new Map(near.map((id) => {
      const last = this.#claims.get(id);
      // A node that receives a copy may answer too late, just when its reservation matters.
      const claim = down.includes(id) ? null : replies[up.indexOf(id)] ?? last;
      // A stopped node copies nothing, but will grow again.
      return [id, claim ?? { volume: last?.volume ?? null, reservedBytes: 0 }];
    }));
  }
}

type Located = NodeSpec & { readonly host?: string };

function mayShareMachine(a: Located, b: Located): boolean {
  const addressOf = ({ link }: Located): string => link.replace(/:\d+$/, "");
  return a.region === b.region &&
    (a.host !== undefined && a.host === b.host || addressOf(a) === addressOf(b));
}

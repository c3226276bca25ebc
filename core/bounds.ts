/**
 * The bound of a linearizable read for a node without the group's log (R20): a position at or after every write that
 * completed before the request. As in confirm.ts, n − q2 + 1 acceptors say how far they have accepted. But this node
 * cannot see an epoch end, so they must be of one epoch, and none of them may have accepted its last entry.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import type { Directory } from "./directory.ts";
import type { Group } from "./group/group.ts";
import type { GroupId, Millis, NodeId } from "./ids.ts";
import type { Bound, Query } from "./message.ts";
import { comparePositions, slotPosition, start } from "./position.ts";
import { groupById, hasGroup, metaId } from "./topology.ts";

interface Round {
  readonly request: number;
  readonly group: GroupId;
  /** When each acceptor is asked again. */
  readonly againAt: Map<NodeId, Millis>;
  /** The earliest of these times, or soon while an acceptor has yet to be asked. */
  nextAt: Millis;
  readonly responses: Map<NodeId, Bound>;
}

export class Bounds {
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  readonly #directory: Directory;
  readonly #contacts: Contacts;
  readonly #rounds = new Map<number, Round>();
  /** Each incarnation starts elsewhere, because a response to an earlier one is stale. */
  #number: number;

  constructor(
    context: Context,
    parts: {
      readonly groups: ReadonlyMap<GroupId, Group>;
      readonly directory: Directory;
      readonly contacts: Contacts;
    },
  ) {
    this.#context = context;
    this.#groups = parts.groups;
    this.#directory = parts.directory;
    this.#contacts = parts.contacts;
    this.#number = context.incarnation * 2 ** 20;
  }

  begin(request: number, group: GroupId): void {
    this.#rounds.set(this.#number++, {
      request,
      group,
      againAt: new Map(),
      nextAt: -Infinity,
      responses: new Map(),
    });
  }

  cancel(request: number): void {
    for (const [number, round] of this.#rounds) if (round.request === request) this.#rounds.delete(number);
  }

  /** Heartbeats wake the node often enough for the resends. */
  flush(): void {
    const { topology, peers, now, limits, self, out } = this.#context;
    for (const [number, round] of this.#rounds) {
      const { group, againAt } = round;
      if (now < round.nextAt || !hasGroup(topology, group)) continue;
      const acceptors = new Set([
        ...(this.#groups.get(group)?.spec ?? groupById(topology, group)).acceptors,
        ...this.#directory.epochOf(group)?.acceptors ?? [],
      ]);
      this.#contacts.watch(acceptors);
      const query = { kind: "query", group, request: number } as const;
      for (const node of acceptors) {
        // Earlier releases cannot decode the query.
        if (now < (againAt.get(node) ?? now) || node !== self && !peers.isCurrent(node)) continue;
        againAt.set(node, now + limits.resendMs + peers.rttMs(node));
        if (node === self) this.onQuery(self, query);
        else out.send([node], query);
      }
      round.nextAt = Math.min(...[...acceptors].map((node) => againAt.get(node) ?? now));
    }
  }

  onQuery(from: NodeId, { group: id, request }: Query): void {
    const group = this.#groups.get(id);
    if (!group || !group.isAcceptor || !group.voting || group.log.isClosed) return;
    const { spec: { acceptors, q2 }, log: { topStamp: stamp, slots }, epochs: { start: { instance } } } =
      group;
    const quorum = acceptors.length - q2 + 1;
    const bound = { kind: "bound", group: id, request, epoch: instance, quorum, stamp, slots } as const;
    if (from === this.#context.self) this.onBound(from, bound);
    else this.#context.out.send([from], bound);
  }

  onBound(from: NodeId, bound: Bound): void {
    const { topology: { order }, out } = this.#context;
    const round = this.#rounds.get(bound.request);
    if (round?.group !== bound.group) return;
    round.responses.set(from, bound);
    const responses = [...round.responses.values()].filter(({ epoch }) => epoch === bound.epoch);
    if (responses.length < bound.quorum) return;
    this.#rounds.delete(bound.request);
    const positions = responses.map(({ stamp, slots }) =>
      order.merge === "ts"
        ? { major: stamp, group: metaId, minor: 0 }
        : slots === 0
        ? start
        : slotPosition(order.turn, round.group, slots - 1)
    );
    out.confirm({ request: round.request, position: positions.sort(comparePositions).at(-1)! });
  }
}

/** The states of nodes: what changes during a run, and everything at its end. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { describeBallot } from "../../../core/message.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { allGroups, type GroupSpec, metaId, type Topology } from "../../../core/topology.ts";
import type { GroupView } from "../../../core/view.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { wallStart } from "../../sim/clocks.ts";
import type { Incarnation, Machine } from "../machine.ts";
import type { Commands } from "./commands.ts";
import { show } from "./show.ts";
import type { Timeline } from "./timeline.ts";

export class States {
  readonly #timeline: Timeline;
  readonly #commands: Commands;
  /** The last description of each part of a node. */
  readonly #last = new Map<string, string>();
  readonly #versions = new WeakMap<Incarnation, unknown>();
  /** The configurations that have been printed in full. */
  readonly #configurations = new Set<string>();
  /** Their parts. */
  #parts: ReadonlySet<string> = new Set();

  constructor(timeline: Timeline, commands: Commands) {
    this.#timeline = timeline;
    this.#commands = commands;
  }

  /** Records what has changed since the last poll. */
  poll(incarnation: Incarnation): void {
    const { node, services, machine: { id } } = incarnation;
    this.#pollConfiguration(incarnation);
    const note = (part: string, text: string, group?: GroupId): void => {
      const key = `${id} ${incarnation.number} ${part}`;
      if (text === (this.#last.get(key) ?? "")) return;
      this.#last.set(key, text);
      this.#timeline.add({ kind: "state", node: id, group, text: text || `${part} is in order` });
    };
    const { groups, outside = [] } = node!.wholeView();
    for (const { group, missing, emptied } of outside) {
      note(
        `group ${group}`,
        `does not host it, missing ${nodes(missing)}${emptied ? `, emptied ${nodes(emptied)}` : ""}`,
        group,
      );
    }
    for (const view of groups) note(`group ${view.group}`, roleOf(view), view.group);
    for (const replica of services!.replicas) {
      const troubles = troublesOf(incarnation, replica).join(", ");
      note(
        `the replica ${replica.name}`,
        troubles && `the replica ${replica.name} ${troubles}`,
        replica.home,
      );
      this.#commands.pollParked(incarnation, replica);
    }
    note("the arbiter", this.#recordsOf(incarnation).join("\n"), metaId);
    const { trust, leaps } = services!.context.times();
    note("the time", `the time is ${trust}${leaps.length > 0 ? `, leaps ${show(leaps)}` : ""}`);
  }

  /** The lines of a node's whole state. */
  describe({ id, incarnation, paused, clock }: Machine): string[] {
    if (!incarnation?.up) return [`n${id}: ${incarnation?.alive ? "starting" : "down"}`];
    const { node, services } = incarnation;
    const { now } = this.#timeline;
    const { groups, outside = [], subscriptions, peers } = node!.wholeView();
    const name = (group: GroupId): string => this.#timeline.nameOf(group);
    const { trust, error, shift, ahead, leaps } = services!.context.times();
    const ms = (micros: number): string => `${Math.round(micros / 1_000)} ms`;
    const suspected = peers.filter(({ suspected }) => suspected).map(({ node }) => node);
    return [
      `n${id}: incarnation ${incarnation.number}, configuration ${versionOf(topologyOf(incarnation))}${
        paused ? ", paused" : ""
      }${incarnation.leaving ? ", closing" : ""}, suspects ${nodes(suspected)}`,
      ...[
        `clock: off true time by ${
          ms(clock.now(now).wall - wallStart - 1_000 * now)
        }; the node's time is ${trust}, error ${ms(error)}, shift ${ms(shift)}, ahead ${ms(ahead)}, leaps ${
          show(leaps)
        }`,
        ...groups.map((view) => `group ${name(view.group)}: ${roleOf(view)}; ${logOf(view)}`),
        ...outside.map(({ group, ...summary }) => `outside ${name(group)}: ${show(summary)}`),
        ...subscriptions.map(({ groups, delivered, blockedOn, lag, isDraining }) =>
          `merge of ${groups.map(name).join(" ")}: delivered ${formatPosition(delivered)}, lag ${lag}${
            blockedOn === 0 ? "" : `, waits for ${name(blockedOn)}`
          }${isDraining ? ", drains unvoted commands" : ""}`
        ),
        ...services!.replicas.flatMap((replica) => [
          [
            `replica ${replica.name}: applied ${formatPosition(replica.applied)}`,
            ...troublesOf(incarnation, replica),
          ]
            .join(", "),
          ...Array.from(replica.parking.all, (parked) => `  parked ${this.#commands.describeParked(parked)}`),
        ]),
        ...this.#recordsOf(incarnation),
        ...this.#commands.pendingAt(incarnation).map(({ name, text, beganAt }) =>
          `pending since ${beganAt.toFixed(2)}: ${name} ${text}`
        ),
      ].map((line) => `  ${line}`),
    ];
  }

  #recordsOf({ services }: Incarnation): string[] {
    return Array.from(
      services!.context.replicas.arbiter?.machine.records.values() ?? [],
      ({ position, ending, participants }) =>
        `the arbiter has ${ending} for ${formatPosition(position)}, and keeps it for ${
          participants.map((id) => this.#timeline.nameOf(id)).join(" ")
        }`,
    );
  }

  /** The first node that adopts a configuration prints the parts that have changed. */
  #pollConfiguration(incarnation: Incarnation): void {
    const topology = topologyOf(incarnation);
    if (versionOf(topology) === this.#versions.get(incarnation)) return;
    this.#versions.set(incarnation, versionOf(topology));
    for (const { id, name } of allGroups(topology)) this.#timeline.name(id, name);
    const parts = partsOf(topology);
    const isNew = !this.#configurations.has(parts.join());
    const changed = isNew ? parts.filter((part) => !this.#parts.has(part)) : [];
    this.#configurations.add(parts.join());
    if (isNew) this.#parts = new Set(parts);
    const text = [`adopts configuration ${versionOf(topology)}`, ...changed].join("\n");
    this.#timeline.add({ kind: "config", node: incarnation.machine.id, text });
  }
}

function partsOf(topology: Topology): string[] {
  const { nodes, groups: _groups, meta: _meta, version: _version, ...rest } = topology as Topology & {
    readonly meta?: unknown;
    readonly version?: unknown;
  };
  return [
    ...nodes.map(({ name, ...node }) =>
      `${name}: ${show({ ...node, id: undefined, link: undefined, http: undefined })}`
    ),
    ...allGroups(topology).map(specOf),
    ...Object.entries(rest).filter(([, value]) => typeof value === "object").map(([name, value]) =>
      `${name}: ${show(value)}`
    ),
  ];
}

function specOf(spec: GroupSpec): string {
  const { id, name, acceptors, learners, q1, q2, keys, proposers: _proposers, members: _members, ...rest } =
    spec;
  const ranges = keys.map(({ from, to }) => `${show(from)}..${to === null ? "" : show(to)}`).join(" ");
  return `${name} (id ${id}): acceptors ${nodes(acceptors)}, quorums ${q1} and ${q2}, replicas ${
    nodes(learners)
  }, keys ${ranges || "none"}, ${show(rest)}`;
}

/** What changes only with elections, faults and changes of the cluster. */
function roleOf(view: GroupView): string {
  const some = (what: string, ids: readonly NodeId[] = []): string | false =>
    ids.length > 0 && `${what} ${nodes(ids)}`;
  return [
    `coordinator ${nodes([view.coordinator])}`,
    `epoch ${view.epoch}`,
    some("acceptors", view.acceptors),
    view.voting ? "votes" : "does not vote",
    some("missing", view.missing),
    some("recovering", view.recovering),
    some("emptied", view.emptied),
    some("lease holders", view.leaseHolders),
    some("differs from", view.divergent),
    view.isUnsettled && "unsettled",
    view.isUnconfirmed && "unconfirmed",
    view.isDiverged && "diverged",
    view.isBegunAgain && "begun again",
    view.contested && `contested ${show(view.contested)}`,
    view.abandoned && `rolled back ${show(view.abandoned)}`,
  ].filter(Boolean).join(", ");
}

function logOf(view: GroupView): string {
  const { promised, logBallot, trimmed, safe, decided, voted, last, frontier, pendingCommands, behind } =
    view;
  return `promised ${describeBallot(promised)}, log of ${describeBallot(logBallot)}, ${
    show({ trimmed, safe, decided, voted, last, frontier, pendingCommands, behind })
  }`;
}

function troublesOf({ services }: Incarnation, { home, isLost, withheld, restoredAt }: Replica): string[] {
  const losses = services!.context.replicas.kvs.get(home)?.machine.losses.all ?? [];
  return [
    losses.length > 0 && `knows of lost history ${show(losses)}`,
    isLost && "waits for a checkpoint",
    withheld !== null && `is withheld: ${withheld}`,
    restoredAt !== start && `began with a checkpoint at ${formatPosition(restoredAt)}`,
  ].filter((trouble) => trouble !== false);
}

function topologyOf({ local }: Incarnation): Topology {
  return local!.components.topology;
}

function versionOf(topology: Topology): unknown {
  return "version" in topology ? topology.version : 0;
}

function nodes(ids: readonly NodeId[]): string {
  return ids.filter((id) => id !== 0).map((id) => `n${id}`).join(" ") || "none";
}

/** The events of one cluster, in the order in which they have happened. */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import type { Claim } from "../../../services/machines/parking/claims.ts";
import { runningProcess } from "../machine.ts";
import type { World } from "../world.ts";

/** tests/world/README.md explains each. */
export type Kind =
  | "world"
  | "config"
  | "state"
  | "mark"
  | "call"
  | "http"
  | "peer"
  | "wait"
  | "log"
  | "park"
  | "disk";

export interface Event {
  readonly at: Millis;
  readonly kind: Kind;
  readonly text: string;
  readonly node?: NodeId | undefined;
  readonly group?: GroupId | undefined;
  /** The names of its call, request and command. Events that share one belong together. */
  readonly links?: readonly string[];
  /** What its command reads and writes. */
  readonly claims?: readonly Claim[];
}

export class Timeline {
  readonly events: Event[] = [];
  /** The group whose code is running, where the recorder can tell. */
  group: GroupId | undefined;
  readonly #world: World;
  readonly #print: ((line: string) => void) | null;
  /** Also of groups that have been removed. */
  readonly #groupNames = new Map<GroupId, string>();

  constructor(world: World, print: ((line: string) => void) | null) {
    this.#world = world;
    this.#print = print;
  }

  get now(): Millis {
    return this.#world.loop.queue.now;
  }

  /** The node whose code is running. */
  get node(): NodeId | undefined {
    return runningProcess(this.#world.loop)?.machine.id;
  }

  add(event: Omit<Event, "at">): void {
    const timed = { at: this.now, ...event };
    this.events.push(timed);
    this.#print?.(this.line(timed));
  }

  /** Runs `act`, and attributes its marks to the group. */
  within<T>(group: GroupId, act: () => T): T {
    const outer = this.group;
    this.group = group;
    try {
      return act();
    } finally {
      this.group = outer;
    }
  }

  name(group: GroupId, name: string): void {
    this.#groupNames.set(group, name);
  }

  nameOf(group: GroupId): string {
    return this.#groupNames.get(group) ?? `group ${group}`;
  }

  line({ at, kind, node, group, text }: Event): string {
    const place = [node === undefined ? "" : `n${node}`, group === undefined ? "" : this.nameOf(group)];
    return `${at.toFixed(2).padStart(9)} ${kind.padEnd(6)} ${place.join(" ").trim().padEnd(12)} ${
      text.trimEnd().replaceAll("\n", `\n${" ".repeat(30)}`)
    }`;
  }
}

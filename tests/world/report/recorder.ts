/**
 * Records one cluster's run, for the report of a failure. It only observes: it schedules no event and draws no random number,
 * so the run is the same without it. That lets a search run without it, and replay only the seeds that fail.
 */
import { Group } from "../../../core/group/group.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { allGroups } from "../../../core/topology.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
import { Peers } from "../../../services/call/peers/peers.ts";
import { onMark } from "../../harness/marks.ts";
import type { Incarnation } from "../machine.ts";
import type { World } from "../world.ts";
import { Calls } from "./calls.ts";
import { Commands } from "./commands.ts";
import { show, showError, valuesIn } from "./show.ts";
import { States } from "./states.ts";
import { Timeline } from "./timeline.ts";

/** A change of a node's state is recorded at most this late. */
const pollMs: Millis = 5;
/** The ways into a group's protocol. */
const groupInputs = ["adopt", "send", "receive", "advance", "onBeat", "persisted", "wake", "flush"] as const;

type Method<Self> = (this: Self, ...args: never[]) => unknown;

export class Recorder implements Disposable {
  readonly world: World;
  readonly timeline: Timeline;
  readonly calls: Calls;
  readonly states: States;
  readonly #commands: Commands;
  readonly #undo: (() => void)[] = [];
  readonly #stored = new Set<string>();
  #polledAt: Millis = 0;
  #exchanges = 0;

  /** `print` gets each event immediately. */
  constructor(world: World, print: ((line: string) => void) | null = null) {
    this.world = world;
    const timeline = this.timeline = new Timeline(world, print);
    this.calls = new Calls(timeline);
    this.#commands = new Commands(timeline);
    this.states = new States(timeline, this.#commands);
    world.recorder = this;
    this.say(`features: ${world.plan.features}`);
    for (const { id, name } of allGroups(world.plan.topology)) timeline.name(id, name);
    const { queue, queue: { step } } = world.loop;
    queue.step = (until) => {
      if (queue.now >= this.#polledAt + pollMs) this.poll();
      return step.call(queue, until);
    };
    this.#undo.push(onMark((text, group = timeline.group) => {
      timeline.add({ kind: "mark", node: timeline.node, group, text });
    }));
    for (const name of groupInputs) {
      this.#wrap(Group.prototype, name, (group, _, run) => timeline.within(group.id, run));
    }
    for (const name of ["call", "open"] as const) {
      this.#wrap(Peers.prototype, name, (_, args, run) => this.#peerCall(args, run() as Promise<unknown>));
    }
  }

  [Symbol.dispose](): void {
    this.poll();
    for (const undo of this.#undo.splice(0)) undo();
  }

  say(text: string): void {
    this.timeline.add({ kind: "world", text });
  }

  /** The node has read its journal, and has no replicas yet. */
  recovered(incarnation: Incarnation, node: RunningNode): void {
    this.#commands.observeDeliveries(incarnation, node);
  }

  started(incarnation: Incarnation): void {
    this.#commands.observeRequests(incarnation);
  }

  requested(method: string, url: string, response: Promise<Response>): void {
    const { hostname, pathname, search } = new URL(url);
    const node = Number(hostname.split(".").at(-1));
    const add = this.#exchange("http", node, `${method} ${decodeURIComponent(pathname)}${search}`);
    response.then(({ status }) => add(`gets ${status}`), (error) => add(`fails with ${showError(error)}`));
  }

  /** Records the first time that a process does this with each value. */
  stored(node: NodeId, act: string, bytes: Uint8Array): void {
    const process = `${node} ${this.world.machines.get(node)?.incarnations} ${act}`;
    const values = valuesIn(bytes).filter((value) => !this.#stored.has(process + value));
    for (const value of values) this.#stored.add(process + value);
    if (values.length > 0) this.timeline.add({ kind: "disk", node, text: `${act} ${values.join(" ")}` });
  }

  poll(): void {
    this.#polledAt = this.timeline.now;
    for (const { incarnation } of this.world.machines.values()) {
      if (incarnation?.up) this.states.poll(incarnation);
    }
  }

  #peerCall(given: readonly unknown[], response: Promise<unknown>): Promise<unknown> {
    const [{ name }, groups, args] = given as Parameters<Peers["call"]>;
    const names = groups.map((group) => this.timeline.nameOf(group)).join(" ");
    const add = this.#exchange(
      "peer",
      this.timeline.node,
      `calls ${name} at a replica of ${names}: ${show(args)}`,
    );
    response.then((value) => add(`gets ${show(value)}`), (error) => add(`fails with ${showError(error)}`));
    return response;
  }

  /** Records a request. The returned function records its end. */
  #exchange(kind: "http" | "peer", node: number | undefined, request: string): (text: string) => void {
    const name = `${kind}-${++this.#exchanges}`;
    const add = (text: string): void =>
      this.timeline.add({ kind, node, text: `${name} ${text}`, links: [name] });
    add(request);
    return add;
  }

  #wrap<Name extends string, Self extends Record<Name, Method<Self>>>(
    prototype: Self,
    name: Name,
    around: (self: Self, args: readonly unknown[], run: () => unknown) => unknown,
  ): void {
    const original = prototype[name];
    Reflect.set(prototype, name, function (this: Self, ...args: never[]): unknown {
      return around(this, args, () => original.apply(this, args));
    });
    this.#undo.push(() => Reflect.set(prototype, name, original));
  }
}

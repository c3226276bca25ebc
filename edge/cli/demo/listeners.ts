/**
 * One listener in each of the demo's regions. It listens at a node of its region, to the region's group and to the
 * global one. The page shows only what these listeners have received.
 */
import { CarillonError } from "../../../core/errors.ts";
import { sleep } from "../../../services/call/activities.ts";
import { globalGroup } from "../../cluster/document/policy.ts";
import type { ShownListener, ShownMessage } from "../../console/api/demo.ts";
import { later } from "../../util/timer.ts";
import { type DemoLayout, type DemoNode, hasGlobal } from "./layout.ts";
import type { Users } from "./users.ts";

const messagesMax = 40;
const charactersMax = 200;
const pollMs = 100;
/** A stream repeats `stalled` while it waits, and has no event for the end of the wait. */
const stallShownMs = 2_500;

interface Listener {
  readonly region: string;
  readonly groups: readonly string[];
  /** The position of the last message that it has received. */
  after: string;
  count: number;
  readonly shared: Record<string, number>;
  stall: { readonly group: string; readonly atMs: number } | null;
}

export class Listeners {
  readonly #users: Users;
  readonly #listeners: readonly Listener[];
  /** The newest first. */
  readonly #messages: (ShownMessage & { readonly received: Record<string, number> })[] = [];
  #isStarted = false;

  constructor(layout: DemoLayout, users: Users) {
    this.#users = users;
    this.#listeners = layout.regions.map((region) => {
      const groups = hasGlobal(layout) ? [region, globalGroup] : [region];
      return { region, groups, after: "start", count: 0, shared: {}, stall: null };
    });
  }

  /** They begin at the oldest retained message, so they need not run before somebody looks at them. */
  start(signal: AbortSignal): void {
    if (this.#isStarted) return;
    this.#isStarted = true;
    for (const listener of this.#listeners) void this.#run(listener, signal);
  }

  states(): ShownListener[] {
    return this.#listeners.map(({ region, groups, shared, stall }) => ({
      region,
      groups,
      shared,
      node: this.#users.nodeIn(region)?.name ?? null,
      waitsFor: stall !== null && performance.now() - stall.atMs < stallShownMs ? stall.group : null,
    }));
  }

  messages(): readonly ShownMessage[] {
    return this.#messages;
  }

  async #run(listener: Listener, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const node = this.#users.nodeIn(listener.region);
      if (node !== undefined) await this.#listen(listener, node, signal);
      await sleep(later, pollMs, signal);
    }
  }

  /** Ends when the region has to use another node, or has none. */
  async #listen(listener: Listener, node: DemoNode, closed: AbortSignal): Promise<void> {
    const left = new AbortController();
    const timer = setInterval(() => {
      if (closed.aborted || this.#users.nodeIn(listener.region)?.name !== node.name) left.abort();
    }, pollMs);
    try {
      const user = await this.#users.at(node);
      const options = { after: listener.after, signal: left.signal };
      for await (const event of user.deliveries(listener.groups, options)) {
        listener.stall = event.kind === "stalled" ? { group: event.group, atMs: performance.now() } : null;
        if (event.kind !== "message") continue;
        listener.after = event.position;
        for (const group of event.groups) {
          if (!listener.groups.includes(group)) listener.shared[group] = (listener.shared[group] ?? 0) + 1;
        }
        const text = new TextDecoder().decode(event.bytes());
        // The messages of transfers and measurements are empty.
        if (text !== "") this.#note(listener, event.position, event.groups, text);
      }
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      if (error.code === "compacted") listener.after = String(error.facts["oldest"] ?? "start");
      const { groups } = error.facts;
      if (error.code === "no-quorum" && Array.isArray(groups)) {
        listener.stall = { group: groups.join(", "), atMs: performance.now() };
      }
    } finally {
      clearInterval(timer);
    }
  }

  #note(listener: Listener, position: string, groups: readonly string[], text: string): void {
    let message = this.#messages.find((one) => one.position === position);
    if (message === undefined) {
      message = { position, groups, text: shortened(text, charactersMax), received: {} };
      this.#messages.push(message);
      this.#messages.sort((a, b) => a.position < b.position ? 1 : -1).splice(messagesMax);
    }
    message.received[listener.region] = ++listener.count;
  }
}

export function shortened(text: string, characters: number): string {
  // A character has at most two code units.
  const start = [...text.slice(0, 2 * characters + 1)];
  return start.length > characters ? `${start.slice(0, characters).join("")}…` : text;
}

/** Sends the demo's messages: those that a visitor types, and samples that keep the page busy. */
import { CarillonError } from "../../../core/errors.ts";
import { sleep } from "../../../services/call/activities.ts";
import { globalGroup } from "../../cluster/document/policy.ts";
import type { Board, Sent } from "../../console/api/demo.ts";
import { badRequest } from "../../formats/problems.ts";
import { later } from "../../util/timer.ts";
import type { DemoLayout, DemoNode } from "./layout.ts";
import { Listeners, shortened } from "./listeners.ts";
import type { Users } from "./users.ts";

const sentMax = 40;
const quotedMax = 30;
const retryMs = 500;
const pollMs = 20;
const sampleEveryMs = 1_800;
/** Samples would push the visitor's message out of sight. */
const quietMs = 10_000;
const topics = ["order", "price", "stock", "login", "refund"];

export class Messages {
  readonly #layout: DemoLayout;
  readonly #users: Users;
  readonly #running: () => readonly DemoNode[];
  readonly #isStarting: () => boolean;
  readonly #listeners: Listeners;
  readonly #timeoutMs: number;
  readonly #closed = new AbortController();
  /** The visitors' messages, the newest first. */
  readonly #sent: Sent[] = [];
  #samples = 0;
  #nextSampleMs = 0;

  constructor(
    layout: DemoLayout,
    users: Users,
    running: () => readonly DemoNode[],
    isStarting: () => boolean,
  ) {
    this.#layout = layout;
    this.#users = users;
    this.#running = running;
    this.#isStarting = isStarting;
    this.#listeners = new Listeners(layout, users);
    this.#timeoutMs = 3_000 + Math.ceil(6 * Math.max(0, ...layout.delays.values()));
  }

  board(): Board {
    this.#listeners.start(this.#closed.signal);
    return {
      groups: this.#layout.groups.map(({ name }) => name),
      listeners: this.#listeners.states(),
      messages: this.#listeners.messages(),
      sent: this.#sent,
    };
  }

  /**
   * Sends from the first of these groups' regions that runs, or else from any. Resolves after one attempt. If its
   * outcome is unknown, further attempts follow, and the board shows their result.
   */
  async send(groups: readonly string[], text: string): Promise<Sent> {
    if (text.trim() === "") throw badRequest("Cannot send an empty message: type some text");
    this.#nextSampleMs = performance.now() + quietMs;
    const what = `“${shortened(text, quotedMax)}” to ${groups.join(", ")}`;
    const sent: Sent = { outcome: "sending", position: null, report: `Sending ${what}…` };
    this.#sent.unshift(sent);
    this.#sent.splice(sentMax);
    const idempotencyKey = crypto.randomUUID();
    const attempt = async (): Promise<CarillonError | null> => {
      const result = await this.#attempt(groups, text, idempotencyKey);
      if (result instanceof CarillonError) return result;
      const when = sent.outcome === "unknown" ? "after the wait, and only once" : `in ${result.ms} ms`;
      const report = `Ordered ${what} ${when}.`;
      Object.assign(sent, { outcome: "ordered", position: result.position, report });
      return null;
    };
    const error = await attempt();
    if (error === null) return sent;
    const down = groups.filter((group) => !this.#hasQuorum(group)).join(", ");
    if (error.outcome !== "unknown") {
      const report = `Refused ${what}: ${this.#whyRefused(groups, down, error)}`;
      return Object.assign(sent, { outcome: "refused", report });
    }
    const report = `The outcome of ${what} is unknown: ${down || "a group"} did not respond. ` +
      "Later messages of these groups may wait behind it. The demo retries it until the repair.";
    Object.assign(sent, { outcome: "unknown", report });
    const { signal } = this.#closed;
    void (async () => {
      do await sleep(later, retryMs, signal); while (!signal.aborted && await attempt() !== null);
    })();
    return sent;
  }

  /** True at most once in each interval, however many pages are open. */
  claimSample(): boolean {
    if (performance.now() < this.#nextSampleMs) return false;
    this.#nextSampleMs = performance.now() + sampleEveryMs;
    return true;
  }

  /**
   * Sends to one region, to two, or to the global group, but only to groups with a quorum. Resolves once losing one of
   * two regions can no longer block the other's listener.
   */
  async sendSample(): Promise<void> {
    const { signal } = this.#closed;
    this.#listeners.start(signal);
    // A message to a region that waits would make its other region wait too.
    const regions = this.#listeners.states().flatMap(({ region, waitsFor }) =>
      waitsFor === null && this.#hasQuorum(region) ? [region] : []
    );
    if (regions.length === 0) return;
    const number = ++this.#samples;
    const turn = number + Math.floor(number / 6);
    const [first, second] = [regions[turn % regions.length]!, regions[(turn + 1) % regions.length]!];
    const isGlobal = number % 6 === 0 && this.#hasQuorum(globalGroup);
    const groups = isGlobal ? [globalGroup] : [...new Set(number % 2 === 0 ? [first] : [first, second])];
    const result = await this.#attempt(groups, `${topics[number % topics.length]} ${number}`);
    if (result instanceof CarillonError || groups.length === 1) return;
    const until = performance.now() + this.#timeoutMs;
    while (!signal.aborted && performance.now() < until) {
      if (this.#listeners.haveReached(groups, result.position)) return;
      await sleep(later, pollMs, signal);
    }
  }

  close(): void {
    this.#closed.abort();
  }

  async #attempt(
    groups: readonly string[],
    text: string,
    idempotencyKey: string = crypto.randomUUID(),
  ): Promise<{ readonly position: string; readonly ms: number } | CarillonError> {
    const node = groups.flatMap((group) => this.#users.nodeIn(group) ?? [])[0] ?? this.#running()[0];
    if (node === undefined) return new CarillonError("unreachable", "no node is running");
    const user = await this.#users.at(node);
    const options = { idempotencyKey, timeoutMs: this.#timeoutMs, signal: this.#closed.signal };
    const started = performance.now();
    try {
      const { position } = await user.multicast(groups, text, options);
      return { position, ms: Math.round(performance.now() - started) };
    } catch (error) {
      if (error instanceof CarillonError) return error;
      throw error;
    }
  }

  #whyRefused(groups: readonly string[], down: string, error: CarillonError): string {
    if (down === "") return error.message;
    // The page is served before the nodes are ready.
    if (this.#isStarting()) return "nodes are still starting. Send it again in a moment.";
    const canSurvive = !groups.includes(globalGroup) && this.#hasQuorum(globalGroup);
    return `${down} ${down.includes(",") ? "are" : "is"} down, so no group receives it. Repair the demo${
      canSurvive ? `, or send it to ${globalGroup}, which survives a region` : ""
    }.`;
  }

  /** False also if there is no such group. */
  #hasQuorum(group: string): boolean {
    const acceptors = this.#layout.groups.find(({ name }) => name === group)?.acceptors ?? [];
    return 2 * this.#running().filter(({ name }) => acceptors.includes(name)).length > acceptors.length;
  }
}

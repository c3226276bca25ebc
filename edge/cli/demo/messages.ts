/** Sends the demo's messages: those that a visitor types, and the traffic that keeps the page busy. */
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
const transfersMax = 8;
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
  readonly #transfers: Record<string, readonly (number | null)[]> = {};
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
      transfers: this.#transfers,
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
    if (error.outcome === "none") {
      const report = `Refused ${what}: ${this.#whyRefused(groups, down, error)}`;
      return Object.assign(sent, { outcome: "refused", report });
    }
    const report = `The outcome of ${what} is unknown: ${down || "a group"} did not respond. ` +
      "The demo retries it until the repair.";
    Object.assign(sent, { outcome: "unknown", report });
    const { signal } = this.#closed;
    void (async () => {
      do await sleep(later, retryMs, signal); while (!signal.aborted && await attempt() !== null);
    })();
    return sent;
  }

  /** Starts a transfer in every region, also to one that is down, and now and then a sample. */
  keepBusy(): void {
    const { regions } = this.#layout;
    for (const region of regions.length > 1 ? regions : []) {
      void this.#users.transfer(region, "steady").then(({ committed }) => {
        this.#transfers[region] = [committed?.ms ?? null, ...this.#transfers[region] ?? []].slice(
          0,
          transfersMax,
        );
      });
    }
    const up = regions.filter((region) => this.#hasQuorum(region));
    if (up.length === 0 || performance.now() < this.#nextSampleMs) return;
    this.#nextSampleMs = performance.now() + sampleEveryMs;
    // Samples go to one region, to two, or to the global group.
    const number = ++this.#samples;
    const turn = number + Math.floor(number / 6);
    const [first, second] = [up[turn % up.length]!, up[(turn + 1) % up.length]!];
    const isGlobal = number % 6 === 0 && this.#hasQuorum(globalGroup);
    const groups = isGlobal ? [globalGroup] : [...new Set(number % 2 === 0 ? [first] : [first, second])];
    void this.#attempt(groups, `${topics[number % topics.length]} ${number}`);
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

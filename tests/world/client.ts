/**
 * A client of the simulated cluster, which reports the outcome of each call. It calls through the real client and HTTP,
 * or it is embedded in one node at a time.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import type { Prng } from "../sim/prng.ts";
import { type Needs, Uses } from "./check/availability.ts";
import { type Attempt, type Code, type Expected, isExpected } from "./check/errors.ts";
import type { Api } from "./fronts.ts";
import type { Incarnation } from "./machine.ts";
import type { World } from "./world.ts";

/** One-way latency of an embedded call. */
const latencyMs = 0.2;
const backoffMsMax: Millis = 200;

export interface Times {
  readonly node: NodeId;
  readonly calledAt: Millis;
  readonly answeredAt: Millis;
}

export type Reply<T> =
  | (Times & { readonly ok: true; readonly value: T })
  /** `outcome` of the call: `none` if it certainly had no effect. */
  | (Times & {
    readonly ok: false;
    readonly code: Code;
    readonly outcome: "none" | "unknown";
    readonly error: CarillonError | null;
  });

/** Where a client opens streams. `incarnation` is null unless it is embedded. */
export interface Source {
  readonly api: Api;
  readonly incarnation: Incarnation | null;
}

export class Client {
  readonly name: string;
  readonly prng: Prng;
  readonly timeoutMs: Millis;
  /** Embedded calls that a node has not finished, even if this client has timed out. */
  readonly underWay: Set<object> = new Set();
  /** Never switches to another node. */
  readonly pinned: boolean;
  /** While this is above 0, a remote client calls like an embedded one. */
  embeddings = 0;
  readonly #world: World;
  readonly #token: string | undefined;
  readonly #isRemote: boolean;
  #node: NodeId;
  /** Consecutive failures that it has not asked for. */
  #failures = 0;

  constructor(
    world: World,
    name: string,
    prng: Prng,
    timeoutMs: Millis,
    node: NodeId | null = null,
  ) {
    this.#world = world;
    this.name = name;
    this.prng = prng;
    this.timeoutMs = timeoutMs;
    this.pinned = node !== null;
    this.#node = node ?? prng.pick(world.reachable());
    this.#isRemote = prng.split("front").chance(world.plan.fronts.remote);
    this.#token = world.fronts.drawToken(prng.split("token"));
  }

  get now(): Millis {
    return this.#world.loop.queue.now;
  }

  get closing(): boolean {
    return this.#world.closing;
  }

  /** The node that it currently calls, unless the real client chooses one. */
  get node(): NodeId {
    return this.#node;
  }

  /** When a node gave the response that this client has just got, or a moment later. */
  get answeredAt(): Millis {
    return this.#isEmbedded || this.underWay.size > 0 ? this.now : this.#world.fronts.answeredAt;
  }

  async pause(meanMs: Millis): Promise<void> {
    const think = (): Promise<void> => {
      const { loop, plan } = this.#world;
      if (!this.#isRemote || !plan.fronts.batch) return loop.sleep(this.prng.range(0, 2 * meanMs));
      // Clients that batch wake at the same moments, or their calls would hardly ever meet.
      const due = (Math.floor(this.now / meanMs) + this.prng.between(1, 2)) * meanMs;
      return new Promise((resolve) => loop.queue.at(due, resolve));
    };
    // The first retry is prompt, so that it can overtake the call that has failed.
    if (this.#failures > 1) await this.#world.loop.sleep(Math.min(5 * 2 ** this.#failures, backoffMsMax));
    await think();
    const { restMs } = this.#world;
    if (restMs === 0) return;
    await this.#world.loop.sleep(restMs);
    // Spread out the first calls after an idle period.
    await think();
  }

  moveOn(): void {
    const world = this.#world;
    if (!this.pinned) {
      this.#node = this.prng.pick(world.reachable().filter((node) => !world.members?.isAbsent(node)));
    }
  }

  /** The process at the current node, if it is up. */
  incarnation(): Incarnation | null {
    const incarnation = this.#world.machines.get(this.#node)!.incarnation;
    return incarnation?.up === true ? incarnation : null;
  }

  /** Null if the client is embedded, and its node is down. */
  source(): Source | null {
    if (!this.#isEmbedded) return { api: this.#remote(this.#token), incarnation: null };
    const incarnation = this.incarnation();
    return incarnation && { api: this.#recorded(incarnation.local!, `in n${this.#node}`), incarnation };
  }

  /** Calls the current node. After a failure, the client switches to a random one. `expects` needs no fault. */
  ask<T>(call: (api: Api) => Promise<T>, expects?: Expected, needs?: Needs): Promise<Reply<T>> {
    if (!this.#isEmbedded) return this.askAs(this.#token, call, expects, needs);
    return this.#ask(
      "embedded",
      expects,
      (node, uses) => this.#callEmbedded((api) => call(uses.of(api)), node, expects),
      needs,
    );
  }

  /** For what only a node's own process can do or see. */
  askEmbedded<T>(call: (node: LocalNode) => Promise<T>, expects?: Expected): Promise<Reply<T>> {
    return this.#ask("embedded", expects, (node) => this.#callEmbedded(call, node, expects));
  }

  /** Calls through the real client, with this token. */
  askAs<T>(
    token: string | undefined,
    call: (api: Api) => Promise<T>,
    expects?: Expected,
    needs?: Needs,
  ): Promise<Reply<T>> {
    return this.#ask(
      this.#world.plan.fronts.batch ? "batching client" : "client",
      expects,
      async (node, uses) => {
        const calledAt = this.now;
        try {
          const value = await call(uses.of(this.#remote(token)));
          return { ok: true, value, node, calledAt, answeredAt: this.now };
        } catch (error) {
          if (!(error instanceof CarillonError)) throw error;
          return {
            ok: false,
            code: error.code,
            outcome: outcomeOf(error),
            error,
            node,
            calledAt,
            answeredAt: this.now,
          };
        }
      },
      needs,
    );
  }

  get #isEmbedded(): boolean {
    return !this.#isRemote || this.embeddings > 0;
  }

  get #failsOver(): boolean {
    return this.#world.plan.fronts.failsOver && !this.pinned;
  }

  #remote(token?: string): Api {
    const api = this.#world.fronts.client(this.#failsOver ? "all" : this.#node, token);
    return this.#recorded(api, this.#failsOver ? "via any node" : `via n${this.#node}`);
  }

  #recorded<T extends object>(api: T, where: string): T {
    return this.#world.recorder?.calls.observed(api, { name: this.name, where }) ?? api;
  }

  async #ask<T>(
    front: string,
    expects: Expected | undefined,
    call: (node: NodeId, uses: Uses) => Promise<Reply<T>>,
    needs?: Needs,
  ): Promise<Reply<T>> {
    if (!this.#world.reachable().includes(this.#node)) this.moveOn();
    const { errors, fronts, isHealed } = this.#world;
    const uses = new Uses();
    const reply = await call(this.#node, uses);
    const { node, calledAt } = reply;
    const attempt: Attempt = {
      who: `${this.name} at n${node}`,
      calledAt,
      expects,
      embeddedIn: front === "embedded" ? node : undefined,
      nodes: this.#failsOver || uses.isUnused ? fronts.addressedSince(calledAt) : [node],
      key: uses.soleKey,
      needs,
      caller: this.name,
      idempotencyKey: uses.idempotencyKey,
    };
    errors.ended(attempt, reply.ok, !isHealed);
    const isAnswer = reply.ok || reply.error !== null && isExpected(expects ?? [], reply.error);
    this.#failures = isAnswer ? 0 : this.#failures + 1;
    this.#world.answered(this, front, isAnswer ? "ok" : reply.code);
    if (reply.ok) return reply;
    if (reply.error === null) this.#world.recorder?.calls.unanswered(attempt.who, reply.code);
    errors.judge(attempt, reply.error ?? { code: reply.code, message: "no response" });
    this.moveOn();
    // Some retries should still reach the node that has the first attempt.
    if (this.#node === node) this.moveOn();
    return reply;
  }

  #callEmbedded<T>(
    call: (node: LocalNode) => Promise<T>,
    node: NodeId,
    expects?: Expected,
  ): Promise<Reply<T>> {
    const { loop, errors } = this.#world;
    const { queue } = loop;
    const calledAt = queue.now;
    return new Promise((resolve) => {
      let done = false;
      const fail = (code: Code, outcome: "none" | "unknown", error: CarillonError | null = null): void => {
        if (done) return;
        done = true;
        queue.cancel(timeout);
        resolve({ ok: false, code, outcome, error, node, calledAt, answeredAt: queue.now });
      };
      const timeout = queue.after(this.timeoutMs + 2 * latencyMs, () => fail("patience", "unknown"));
      queue.after(latencyMs, () => {
        const incarnation = this.#world.machines.get(node)!.incarnation;
        if (incarnation === null || !incarnation.up) {
          return void queue.after(latencyMs, () => fail("refused", "none"));
        }
        const underWay = {};
        this.underWay.add(underWay);
        const settled = (): void => void this.underWay.delete(underWay);
        const off = incarnation.onEnd(() => {
          settled();
          queue.after(latencyMs, () => fail("reset", "unknown"));
        });
        const forget = (): void => {
          settled();
          off();
        };
        incarnation.now(() => {
          call(this.#recorded(incarnation.local!, `in n${node}`)).then(
            (value) => {
              forget();
              queue.after(latencyMs, () => {
                if (done) return;
                done = true;
                queue.cancel(timeout);
                resolve({ ok: true, value, node, calledAt, answeredAt: queue.now });
              });
            },
            (error: unknown) => {
              forget();
              if (!(error instanceof CarillonError)) return loop.fail(error);
              queue.after(
                latencyMs,
                () => {
                  if (!done) return fail(error.code, outcomeOf(error), error);
                  // The client has stopped waiting, but the error still needs an explanation.
                  errors.judge(
                    {
                      who: `${this.name} at n${node}`,
                      calledAt,
                      expects,
                      embeddedIn: node,
                      kind: "abandoned call",
                    },
                    error,
                  );
                },
              );
            },
          );
        });
      });
    });
  }
}

function outcomeOf({ outcome }: CarillonError): "none" | "unknown" {
  return outcome === "none" ? "none" : "unknown";
}

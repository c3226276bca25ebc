/**
 * Disks lose their journal tails, in turn or together, in random orders. In the end all nodes agree
 * and make progress. If only one disk loses data, and its peers are reachable when its node
 * returns, nothing is lost.
 */
import { expect, test } from "bun:test";
import { eachCommand } from "../../core/entry.ts";
import type { NodeId } from "../../core/ids.ts";
import { Prng } from "../../core/prng.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { isExhaustive } from "../harness/exhaustive.ts";

const seeds = Number(process.env["LOSSES_SEEDS"] ?? (isExhaustive ? 12 : 3));
const first = Number(process.env["LOSSES_FROM"] ?? 1);

class Storm {
  readonly env: CoreEnv;
  readonly random: Prng;
  readonly ids: readonly NodeId[];
  /** Commands that any node has delivered, by content. */
  readonly delivered = new Set<string>();
  /** By node, for the current incarnation of its replica. */
  readonly heard = new Map<NodeId, string[]>();
  #commands = 0;

  /** Every crash may take the end of a journal. */
  readonly losesAll: boolean;

  constructor(seed: number, losesAll: boolean) {
    this.losesAll = losesAll;
    this.random = new Prng(seed);
    const count = this.random.unit() < 0.7 ? 3 : 5;
    const nodes = Array.from({ length: count }, (_, index) => ({ name: `n${index + 1}` }));
    const merge = this.random.unit() < 0.8 ? "ts" : "rr";
    const shape = this.random.unit() < 0.7 ? "star" : "ring";
    this.env = new CoreEnv(parseTopology({ merge, nodes, groups: [{ name: "g1", shape }] }), "sync");
    this.ids = nodes.map((_, index) => index + 1);
    for (const id of this.ids) this.env.start(id);
    this.pass(1_000);
  }

  pass(ms: number): void {
    this.env.tick(ms);
    for (const line of this.env.take()) {
      const told = /^n(\d+) delivers g1 "(.*)"$/.exec(line);
      if (told) this.delivered.add(told[2]!);
    }
  }

  get up(): NodeId[] {
    return this.ids.filter((id) => this.env.nodes.get(id)!.core !== null);
  }

  pick<T>(all: readonly T[]): T {
    return all[this.random.below(all.length)]!;
  }

  /** Power fails at one node, whose disk keeps nothing of the last moments. */
  fail(id: NodeId): void {
    const { env, ids } = this;
    if (env.nodes.get(id)!.core !== null) env.crash(id);
    this.#lose(id);
    env.mend();
    for (const other of ids) if (env.nodes.get(other)!.core === null) env.start(other);
    this.pass(500);
  }

  act(): void {
    const { env, up } = this;
    const chance = this.random.unit();
    if (up.length > 0 && chance < 0.35) return env.propose(this.pick(up), 1, `command ${++this.#commands}`);
    if (chance < 0.45) return env.mend();
    if (chance < 0.55) {
      const [from, to] = [this.pick(this.ids), this.pick(this.ids)];
      env.cut(from, to);
      return this.random.unit() < 0.7 ? env.cut(to, from) : undefined;
    }
    if (chance < 0.75) {
      for (const id of up) {
        if (this.random.unit() < 0.5) continue;
        env.crash(id);
        if (this.losesAll && this.random.unit() < 0.7) this.#lose(id);
      }
      return;
    }
    for (const id of this.ids) if (!up.includes(id) && this.random.unit() < 0.6) env.start(id);
  }

  /**
   * Power fails everywhere and most disks lose their last writes; the nodes that kept them return
   * later.
   */
  blackOut(): void {
    const { env, ids } = this;
    env.propose(this.pick(this.up), 1, `command ${++this.#commands}`);
    this.pass(this.pick([300, 1_500]));
    for (const id of this.up) env.crash(id);
    const most = this.random.below(2) === 0
      ? ids.slice(0, Math.floor(ids.length / 2) + 1)
      : ids.slice(-Math.floor(ids.length / 2) - 1);
    for (const id of most) this.#lose(id);
    env.mend();
    for (const id of most) env.start(id);
    this.pass(1_000);
    env.propose(this.pick(most), 1, `command ${++this.#commands}`);
    this.pass(this.pick([1, 300]));
  }

  #lose(id: NodeId): void {
    const records =
      this.env.nodes.get(id)!.journal.filter(({ kind }) => kind !== "ceiling" && kind !== "decided").length;
    if (records > 2) this.env.lose(id, 1 + this.random.below(Math.min(6, records - 2)));
  }

  /** What the node holds, all of it. */
  has(id: NodeId): Set<string> {
    const commands = new Set<string>();
    for (const { batches } of this.env.nodes.get(id)!.state.group(1).entries) {
      for (const { bytes } of batches) {
        eachCommand(bytes, (payload) => void commands.add(new TextDecoder().decode(payload)));
      }
    }
    return commands;
  }

  /** Faults stop, and nodes that need a checkpoint get one. */
  calm(): void {
    const { env, ids } = this;
    env.mend();
    for (const id of ids) if (!this.up.includes(id)) env.start(id);
    for (let round = 0; round < 30; round++) {
      this.pass(700);
      for (const id of ids) {
        if (!env.view(id, 1)!.isDiverged) continue;
        const intact = ids.filter((other) => !env.view(other, 1)!.isDiverged);
        const source = this.pick(intact);
        // Tried again, as a node does.
        if (env.nodes.get(source)!.core!.cursor(1) === null) continue;
        env.checkpoint(source);
        env.takeOver(id, source);
      }
    }
  }

  state(): string {
    return this.ids.map((id) => {
      const { suffix, roles, recovering, ...view } = this.env.view(id, 1)!;
      return JSON.stringify({ id, first: suffix[0]?.instance, recovering, ...view, roles: roles.length });
    }).join("\n");
  }

  log(id: NodeId): string {
    const { suffix } = this.env.view(id, 1)!;
    return suffix.slice(-3).map(({ instance, ballot, stamp }) => `${instance}@${ballot}/${stamp}`).join(" ");
  }
}

function weather(seed: number, losesAll: boolean): Storm {
  const storm = new Storm(seed, losesAll);
  for (let step = 0; step < 30; step++) {
    if (storm.random.unit() >= 0.1) storm.act();
    else if (!losesAll) storm.fail(1 + seed % storm.ids.length);
    else if (storm.up.length > 0) storm.blackOut();
    storm.pass(storm.pick([1, 5, 30, 200, 1_200]));
  }
  storm.calm();
  for (const id of storm.ids) storm.env.propose(id, 1, `last of n${id}`);
  storm.pass(2_000);
  return storm;
}

test(`${seeds} storms in which any disk loses its end`, () => {
  for (let seed = first; seed < first + seeds; seed++) {
    const storm = weather(seed, true);
    const where = `LOSSES_FROM=${seed} LOSSES_SEEDS=1\n${storm.state()}`;
    for (const id of storm.ids) {
      expect(storm.delivered.has(`last of n${id}`), where).toBe(true);
      expect(storm.log(id), where).toBe(storm.log(1));
      expect(storm.env.view(id, 1), where).toMatchObject({ isDiverged: false, divergent: [], voting: true });
    }
  }
}, 120_000);

test(
  `${seeds} storms in which one disk loses its end, again and again: nothing that any node was told is gone`,
  () => {
    for (let seed = first; seed < first + seeds; seed++) {
      const storm = weather(seed, false);
      const where = `LOSSES_FROM=${seed} LOSSES_SEEDS=1\n${storm.state()}`;
      for (const id of storm.ids) {
        const held = storm.has(id);
        expect([...storm.delivered].filter((command) => !held.has(command)), where).toEqual([]);
        expect(storm.env.view(id, 1), where).toMatchObject({
          isDiverged: false,
          divergent: [],
          abandoned: null,
          voting: true,
        });
      }
    }
  },
  120_000,
);

/**
 * Bootstrapping a group, although an empty directory may have been wiped: a node records that it is
 * new before it votes.
 */
import { expect, test } from "bun:test";
import type { Input } from "../../core/effects.ts";
import type { NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Beat } from "../../core/message.ts";
import { CoreNode, type CoreOptions } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";

const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });

class Founder {
  readonly core: CoreNode;
  readonly #incarnation: number;
  prepares = 0;
  #now = 1_000;
  #sequence = 0;

  constructor(options: Partial<CoreOptions> = {}) {
    this.core = new CoreNode({
      id: 1,
      topology,
      limits: defaultLimits,
      durability: "sync",
      seed: 1,
      incarnation: 1,
      ...options,
    });
    this.#incarnation = options.incarnation ?? 1;
  }

  get voting(): boolean {
    return this.core.view().groups[0]!.voting;
  }

  step(input: Input): void {
    this.core.step(input, { mono: this.#now += 10, wall: this.#now * 1_000 });
    for (const { message } of this.core.drain().send) if (message.kind === "prepare") this.prepares++;
  }

  hears(from: NodeId, says: Partial<Beat>): void {
    const nothing = {
      promised: 0,
      logBallot: 0,
      voted: 0,
      last: 0,
      decided: 0,
      clock: 0,
      coordinates: 0,
      slots: 0,
      safe: 0,
      trimmed: 0,
    };
    this.step({
      kind: "receive",
      from,
      message: {
        kind: "heartbeat",
        incarnation: from,
        sequence: ++this.#sequence,
        sentAt: this.#now,
        echoIncarnation: this.#incarnation,
        echoSentAt: this.#now,
        echoHeldMs: 0,
        nextInMs: 10,
        hurry: false,
        reading: {
          trust: "confirmed",
          wall: this.#now * 1_000,
          time: this.#now * 1_000,
          steady: this.#now * 1_000,
        },
        probes: [],
        beats: [{ group: 1, voting: false, ...nothing, ...says }],
      },
    });
  }
}

test("a new acceptor votes and campaigns once its journal records that its next incarnation may", () => {
  const founder = new Founder();
  founder.core.forget(false);
  founder.step({ kind: "wake" });
  founder.hears(2, {});
  expect([founder.core.rejoined, founder.voting]).toEqual([false, false]);
  for (let round = 0; round < 100; round++) founder.hears(2 + round % 2, { voting: true });
  expect([founder.core.rejoined, founder.voting, founder.prepares]).toEqual([true, false, 0]);
  founder.step({ kind: "rejoined" });
  expect(founder.voting).toBe(true);
  for (let round = 0; round < 20; round++) founder.hears(2 + round % 2, { voting: true });
  expect(founder.prepares).toBeGreaterThan(0);
});

test("an empty directory in a group with a history votes when it has the coordinator's log, and not because of a journal record", () => {
  const founder = new Founder();
  founder.core.forget(false);
  founder.step({ kind: "wake" });
  founder.hears(2, { voting: true, promised: 65_538 });
  founder.hears(3, {});
  expect([founder.core.rejoined, founder.voting]).toEqual([false, false]);
  founder.step({ kind: "rejoined" });
  expect(founder.voting).toBe(false);
});

test("a new acceptor is still new if others promise something before its journal records that its next incarnation may vote", () => {
  const founder = new Founder();
  founder.core.forget(false);
  founder.step({ kind: "wake" });
  founder.hears(2, {});
  founder.hears(3, {});
  founder.hears(2, { voting: true, promised: 65_538 });
  expect([founder.core.rejoined, founder.voting]).toEqual([true, false]);
  founder.step({ kind: "rejoined" });
  expect(founder.voting).toBe(true);
});

test("one that lost its records does not take a group for new of which no node else knows a history", () => {
  const founder = new Founder();
  founder.core.forget(true);
  founder.step({ kind: "wake" });
  for (let round = 0; round < 20; round++) founder.hears(2 + round % 2, {});
  expect([founder.core.rejoined, founder.voting]).toEqual([false, false]);
  founder.step({ kind: "rejoined" });
  expect(founder.voting).toBe(false);
});

test("without memory, a node that needs no promise but its own begins another ballot in each incarnation", () => {
  const easy = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [{ name: "main", q1: 1, q2: 3 }],
  });
  const ballots = [5, 9].map((incarnation) => {
    const founder = new Founder({ topology: easy, durability: "memory", incarnation });
    founder.step({ kind: "wake" });
    for (let round = 0; round < 60; round++) founder.hears(2 + round % 2, {});
    return founder.core.view().groups[0]!.promised;
  });
  expect(ballots[0]).toBeGreaterThan(0);
  expect(ballots[1]).toBeGreaterThan(0);
  expect(ballots[0]).not.toBe(ballots[1]);
});

test("a new group may name an earlier incarnation of a node that has never voted", () => {
  const { groups: [group] } = topology;
  const { acceptors, q1, q2 } = group!;
  const founded = { ...group!, id: 2, name: "new", founders: { acceptors, q1, q2, lives: [7, 8, 9] } };
  const votes = (lives: readonly number[], lost: boolean): boolean => {
    const founder = new Founder({ incarnation: 4 });
    for (const incarnation of lives) founder.core.restore({ kind: "life", incarnation });
    founder.core.forget(lost);
    founder.step({ kind: "wake" });
    founder.step({ kind: "configure", topology: { ...topology, groups: [group!, founded] } });
    return founder.core.view().groups[1]!.voting;
  };
  expect([votes([7, 3], false), votes([3], false), votes([7, 3], true)]).toEqual([true, false, false]);
});

test("a node that has forgotten a new group remembers its promises when it learns of it again", () => {
  const { groups: [group] } = topology;
  const promise = { kind: "promise", group: 2, ballot: 65_537 } as const;
  const founder = new Founder();
  founder.core.restore(promise);
  founder.step({ kind: "wake" });
  // Until then, the journal must not lose it.
  expect(founder.core.bases()).toContainEqual(promise);
  const without = new Founder({ topology: { ...topology, nextGroup: 3 } });
  without.core.restore(promise);
  expect(without.core.bases()).not.toContainEqual(promise);
  founder.step({
    kind: "configure",
    topology: { ...topology, groups: [group!, { ...group!, id: 2, name: "new" }] },
  });
  expect(founder.core.view().groups[1]).toMatchObject({ group: 2, promised: 65_537 });
});

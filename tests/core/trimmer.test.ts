/** What is kept of a log while other nodes begin to learn the group. */
import { expect, test } from "bun:test";
import type { Group } from "../../core/group/group.ts";
import { Trimmer } from "../../core/group/trimmer.ts";
import { type GroupSpec, parseTopology, replicates } from "../../core/topology.ts";

const topology = parseTopology({
  nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
  groups: [{ name: "g", learners: ["n1", "n2"] }],
});

/** A group at n1. The others have reported that they are safe up to 80, whether or not they still have a replica. */
function trimming(): {
  readonly trimmer: Trimmer;
  readonly learn: (change: Partial<GroupSpec>) => number;
  bytes: number;
  needed: number;
} {
  const state = { trimmed: 0, bytes: 0, needed: Infinity };
  const group = {
    id: 1,
    spec: topology.groups[0]!,
    context: { self: 1, topology, limits: { holdBytes: 100 }, out: { trim: () => {} } },
    get isLearner() {
      return replicates(this.spec, 1);
    },
    history: { isDiverged: false },
    beatOf: (node: number) => node === 2 || node === 3 ? { safe: 80 } : null,
    node: { multiGroup: { firstNeeded: () => state.needed }, forgetting: () => {} },
    learner: { learned: 100, delivered: 100 },
    repeats: { trim: () => {} },
    log: {
      get trimmed() {
        return state.trimmed;
      },
      bytesAbove: () => state.bytes,
      trim: (upTo: number) => {
        state.trimmed = upTo;
        return true;
      },
    },
  };
  const trimmer = new Trimmer(group as unknown as Group);
  return {
    trimmer,
    learn(change) {
      group.spec = { ...topology.groups[0]!, ...change };
      group.context.topology = { ...topology, groups: [group.spec] };
      trimmer.adopt();
      trimmer.trimAgreed();
      return state.trimmed;
    },
    set bytes(bytes: number) {
      state.bytes = bytes;
    },
    /** The first multi-group command whose outcome not all groups have recorded. */
    set needed(instance: number) {
      state.needed = instance;
    },
  };
}

test("a log is kept until the next learners are ready, even if a new one once reported a replica", () => {
  const { trimmer, learn } = trimming();
  expect(learn({ next: { learners: [3], ready: [] } })).toBe(0);
  trimmer.checkpointed(60);
  expect(learn({ next: { learners: [3], ready: [] } })).toBe(0);
  expect(learn({ next: { learners: [3], ready: [3] } })).toBe(60);
  expect(learn({ learners: [3] })).toBe(80);
});

test("a newcomer that takes too long has to begin again", () => {
  const story = trimming();
  story.trimmer.adopt();
  expect(story.learn({ next: { learners: [1, 3], ready: [] } })).toBe(0);
  story.bytes = 100;
  story.trimmer.checkpointed(50);
  expect(story.learn({ next: { learners: [1, 3], ready: [] } })).toBe(50);
});

test("a node that learns the group again begins without a checkpoint", () => {
  const { trimmer, learn } = trimming();
  learn({});
  trimmer.checkpointed(70);
  learn({ learners: [2, 3] });
  learn({ learners: [2, 3], next: { learners: [1, 2], ready: [] } });
  expect(trimmer.safe).toBe(0);
});

test("a command for several groups is kept until all of them have recorded its outcome", () => {
  const story = trimming();
  story.needed = 40;
  story.trimmer.checkpointed(70);
  expect(story.learn({})).toBe(39);
  story.needed = Infinity;
  expect(story.learn({})).toBe(70);
});

test("what follows a checkpoint is kept for a peer only until it has later ones of its own", () => {
  const { trimmer, learn } = trimming();
  learn({});
  // Peer 4 has not reported its progress.
  trimmer.hold(1, 4, 30);
  trimmer.hold(2, 3, 20);
  trimmer.checkpointed(60);
  expect(learn({})).toBe(30);
  trimmer.hold(1, 4, null);
  expect(learn({})).toBe(60);
});

test("the hold of a starting node keeps only what its own checkpoints do not cover", () => {
  const { trimmer, learn } = trimming();
  trimmer.hold(0, 1, 0);
  // The other two are a majority.
  expect(learn({ learners: [1, 2, 3] })).toBe(0);
  trimmer.checkpointed(60);
  expect(learn({ learners: [1, 2, 3] })).toBe(60);
});

test("a node's own hold ends when it gives up its replica, and a peer's does not", () => {
  const { trimmer, learn } = trimming();
  trimmer.hold(-1, 1, 20);
  trimmer.hold(1, 4, 30);
  expect(learn({})).toBe(0);
  trimmer.checkpointed(10);
  expect(learn({ learners: [2, 3] })).toBe(30);
});

/**
 * The observer reports each condition once when it begins and once when it ends, and nothing
 * while the state is unchanged.
 */
import { expect, test } from "bun:test";
import type { Abandoned, RoleChange, RoleReason } from "../../../core/view.ts";
import type { NodeView } from "../../../core/view.ts";
import type { NodeHealth } from "../../../edge/health/health.ts";
import { describe, type Happening } from "../../../edge/health/event.ts";
import type { DriverName } from "../../../edge/network/link/link.ts";
import { Observer } from "../../../edge/health/observer.ts";

/** A fake node whose state the test changes between polls. */
class Scene {
  now = 10_000;
  refused = 0;
  divergent: number[] = [];
  abandoned: Abandoned | null = null;
  isDuplicate = false;
  draining = false;
  notReady: string[] = ["group g1 has no coordinator yet"];
  roles: RoleChange[] = [];
  blocked: { on: number; since: number } = { on: 0, since: Infinity };
  peer = { lastSeenAt: 9_990, suspected: false };
  checkpoint = { group: "g1", ageMs: 0, bytes: 100, made: 0, installed: 0 };
  upTo = 0;
  repairs = { found: 0, repaired: 0 };
  full = false;
  link: { driver: DriverName; reason: string; connectedSince: number | null } = {
    driver: "udp",
    reason: "",
    connectedSince: null,
  };
  readonly #told: string[] = [];
  readonly #observer: Observer;

  constructor() {
    const health: NodeHealth = {
      checkpoints: () => [this.checkpoint],
      trims: () => [{ group: "g1", upTo: this.upTo }],
      repairs: () => this.repairs,
      disk: () => ({ full: this.full }),
    };
    this.#observer = new Observer({
      self: 1,
      names: { node: (id) => `n${id}`, group: (id) => `g${id}` },
      view: () => this.#view(),
      now: () => this.now,
      notReady: () => this.notReady,
      draining: () => this.draining,
      refused: () => this.refused,
      health,
      links: () => [{ peer: 2, ...this.link }],
    }, (event: Happening) => this.#told.push(describe(event)));
  }

  role(coordinator: number, why: RoleReason): void {
    this.roles = [...this.roles, {
      number: this.roles.length + 1,
      at: this.now,
      coordinator,
      ballot: 0,
      why,
    }];
  }

  /** The events of a poll this many milliseconds later. */
  after(ms: number): string[] {
    this.now += ms;
    this.#observer.poll();
    return this.#told.splice(0);
  }

  #view(): NodeView {
    const { on, since } = this.blocked;
    return {
      groups: [{
        group: 1,
        roles: this.roles.slice(-8),
        divergent: this.divergent,
        abandoned: this.abandoned,
      }],
      subscriptions: [{ subscription: 1, groups: [1, 2], blockedOn: on, blockedSince: since, lag: 0 }],
      peers: [{ node: 2, rttMs: 1, isDuplicate: this.isDuplicate, ...this.peer }],
      isDuplicate: false,
    } as unknown as NodeView;
  }
}

test("a node that starts, and then does not change", () => {
  const scene = new Scene();
  expect(scene.after(0)).toEqual([]);
  scene.role(1, "first");
  scene.notReady = [];
  expect(scene.after(100)).toEqual(["coordinates group g1: first election", "is ready"]);
  for (let poll = 0; poll < 20; poll++) expect(scene.after(100)).toEqual([]);
});

test("every change of coordinator between two polls is reported with its reason", () => {
  const scene = new Scene();
  scene.notReady = [];
  scene.role(2, "heard");
  expect(scene.after(0)).toEqual(["follows n2 in group g1", "is ready"]);
  scene.role(0, "suspected");
  scene.role(1, "suspected");
  scene.role(0, "no-quorum");
  scene.role(3, "heard");
  expect(scene.after(100)).toEqual([
    "lost the coordinator of group g1, n2: the coordinator missed heartbeats or its link failed",
    "coordinates group g1: the coordinator missed heartbeats or its link failed",
    "lost the coordinator of group g1, n1: the coordinator lost its quorum",
    "follows n3 in group g1",
  ]);
  // A re-election of the same node is not an event.
  scene.role(3, "heard");
  expect(scene.after(100)).toEqual([]);
  scene.role(1, "released");
  scene.role(2, "heard");
  expect(scene.after(100)).toEqual([
    "coordinates group g1: the previous coordinator stepped down",
    "lost the coordinator of group g1, n1: preempted by a higher ballot",
    "follows n2 in group g1",
  ]);
});

test("a peer that is suspected and returns", () => {
  const scene = new Scene();
  scene.after(0);
  scene.peer = { lastSeenAt: 10_000, suspected: true };
  expect(scene.after(700)).toEqual(["suspects node n2: no heartbeat for 0.7 s"]);
  expect(scene.after(700)).toEqual([]);
  scene.peer = { lastSeenAt: 12_500, suspected: false };
  expect(scene.after(1_200)).toEqual(["is connected to node n2 again, after 2.5 s"]);
  const early = new Scene();
  early.peer = { lastSeenAt: -Infinity, suspected: true };
  expect(early.after(0)).toEqual(["has not reached node n2 yet"]);
  early.peer = { lastSeenAt: 10_000, suspected: false };
  expect(early.after(10)).toEqual(["is connected to node n2"]);
});

test("a stalled merge is reported once, and again when it resumes; short waits are not", () => {
  const scene = new Scene();
  for (let poll = 0; poll < 30; poll++) {
    scene.blocked = { on: 2, since: scene.now };
    expect(scene.after(100)).toEqual([]);
  }
  const { since } = scene.blocked = { on: 2, since: scene.now };
  expect(scene.after(999)).toEqual([]);
  expect(scene.after(1)).toEqual([
    "has waited 1.0 s for group g2: deliveries are stalled",
  ]);
  expect(scene.after(5_000)).toEqual([]);
  // The merge made progress and is waiting again.
  scene.blocked = { on: 2, since: since + 5_500 };
  expect(scene.after(0)).toEqual(["resumed deliveries after waiting 6.0 s for group g2"]);
  expect(scene.after(1_000)).toEqual([
    "has waited 1.5 s for group g2: deliveries are stalled",
  ]);
  scene.blocked = { on: 0, since: Infinity };
  expect(scene.after(500)).toEqual(["resumed deliveries after waiting 2.0 s for group g2"]);
  // A reader that has just begun to wait has no "since" yet.
  scene.blocked = { on: 2, since: Infinity };
  expect(scene.after(2_000)).toEqual([]);
});

test("how a peer is reached, once it is, and when that changes", () => {
  const scene = new Scene();
  expect(scene.after(0)).toEqual([]);
  scene.link = { driver: "h2", reason: "the first to answer", connectedSince: 10_000 };
  expect(scene.after(100)).toEqual(["reaches node n2 over HTTP/2: the first to answer"]);
  scene.link = { driver: "udp", reason: "it answers", connectedSince: null };
  expect(scene.after(100)).toEqual([]);
  scene.link = { driver: "udp", reason: "it answers", connectedSince: 10_200 };
  expect(scene.after(100)).toEqual(["reaches node n2 over UDP: it answers"]);
  scene.link = { driver: "udp", reason: "it still does", connectedSince: 10_300 };
  expect(scene.after(100)).toEqual([]);
});

test("an overload is one event, however many requests are refused", () => {
  const scene = new Scene();
  scene.after(0);
  scene.refused = 5;
  expect(scene.after(100)).toEqual(["refuses requests: too many are in flight"]);
  for (let poll = 0; poll < 10; poll++) {
    scene.refused += 100;
    expect(scene.after(100)).toEqual([]);
  }
  expect(scene.after(900)).toEqual([]);
  expect(scene.after(100)).toEqual(["accepts requests again, after refusing 1005 in 1.0 s"]);
  expect(scene.after(5_000)).toEqual([]);
  scene.refused++;
  expect(scene.after(100)).toEqual(["refuses requests: too many are in flight"]);
});

test("checkpoints, trims, repairs and space, as the components report them", () => {
  const scene = new Scene();
  scene.after(0);
  scene.checkpoint = { ...scene.checkpoint, bytes: 500, made: 1 };
  scene.upTo = 40;
  expect(scene.after(100)).toEqual([
    "created a checkpoint of group g1, 500 bytes",
    "trimmed the log of group g1 up to entry 40",
  ]);
  scene.checkpoint = { ...scene.checkpoint, bytes: 700, installed: 1 };
  scene.repairs = { found: 2, repaired: 0 };
  scene.full = true;
  expect(scene.after(100)).toEqual([
    "installed a checkpoint of group g1, 700 bytes",
    "found 2 damaged records in its journal",
    "refuses writes: its disk is full",
  ]);
  scene.repairs = { found: 2, repaired: 1 };
  scene.full = false;
  expect(scene.after(2_000)).toEqual([
    "repaired 1 damaged record",
    "accepts writes again, 2.0 s after its disk became full",
  ]);
  expect(scene.after(2_000)).toEqual([]);
});

test("a node that is told to stop is draining, not unready", () => {
  const scene = new Scene();
  scene.notReady = [];
  scene.after(0);
  scene.notReady = ["group g1 has no coordinator yet"];
  expect(scene.after(100)).toEqual(["is not ready: group g1 has no coordinator yet"]);
  scene.notReady = [];
  expect(scene.after(100)).toEqual(["is ready"]);
  scene.draining = true;
  scene.notReady = ["this node is stopping"];
  expect(scene.after(100)).toEqual(["is stopping and transfers leadership"]);
  expect(scene.after(100)).toEqual([]);
});

test("a diverged history, and its rollback", () => {
  const scene = new Scene();
  scene.notReady = [];
  scene.after(0);
  scene.divergent = [2, 3];
  expect(scene.after(100)).toEqual([
    "has diverged from n2 and n3 in group g1: a disk on one side lost decided entries; " +
    "the group continues with the quorum's history",
  ]);
  expect(scene.after(100)).toEqual([]);
  const position = { major: 10, group: 1, minor: 0 };
  scene.divergent = [];
  scene.abandoned = {
    number: 1,
    behind: position,
    upTo: { ...position, major: 12 },
    entries: 2,
    commands: 3,
  };
  expect(scene.after(100)).toEqual([
    "rolled back diverged entries in group g1, after position 0000000000000a000100 and up to 0000000000000c000100 " +
    "(at most 3 commands): a quorum lost them and decided different ones",
  ]);
  expect(scene.after(100)).toEqual([]);
});

test("a duplicate node", () => {
  const scene = new Scene();
  scene.notReady = [];
  scene.after(0);
  scene.isDuplicate = true;
  expect(scene.after(100)).toEqual([
    "detected two processes running as node n2, on copies of one data directory: neither can vote; stop one of them",
  ]);
  expect(scene.after(100)).toEqual([]);
});

/**
 * The host drives a real core over a disk that can stall and fail, in virtual time: what is sent, when, and in
 * which order.
 */
import { expect, spyOn, test } from "bun:test";
import type { Confirmation, Delivery, Envelope, Input, Lost, Refusal } from "../../../core/effects.ts";
import { ballot, type GroupId } from "../../../core/ids.ts";
import { defaultLimits } from "../../../core/limits.ts";
import { describe } from "../../../core/message.ts";
import { CoreNode } from "../../../core/node.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Host } from "../../../edge/node/host/host.ts";
import { FaultyDisk } from "../../harness/faulty_disk.ts";
import { HandClock, open } from "../storage/journal/kit.ts";

const three = parseTopology({ cluster: "test", nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
const one = parseTopology({ cluster: "test", nodes: [{ name: "n1" }] });

interface Fixture {
  readonly host: Host;
  readonly core: CoreNode;
  readonly disk: FaultyDisk;
  readonly clock: HandClock;
  readonly sent: Envelope[];
  readonly delivered: Delivery[];
  readonly refused: Refusal[];
  readonly confirmed: Confirmation[];
  readonly proposed: number[];
  readonly lost: Lost[];
  readonly behind: GroupId[];
  readonly crashes: Error[];
  /** The messages sent so far, without heartbeats. */
  messages(): string[];
  stop(): Promise<void>;
}

async function start(topology = one, onDelivery: (delivery: Delivery) => void = () => {}): Promise<Fixture> {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const core = new CoreNode({
    id: 1,
    topology,
    limits: defaultLimits,
    durability: "sync",
    seed: 1,
    incarnation: 7,
  });
  const { journal } = await open(disk, { clock });
  const sent: Envelope[] = [];
  const delivered: Delivery[] = [];
  const refused: Refusal[] = [];
  const confirmed: Confirmation[] = [];
  const proposed: number[] = [];
  const crashes: Error[] = [];
  const lost: Lost[] = [];
  const behind: GroupId[] = [];
  const outlets = {
    send: (envelope: Envelope) => void sent.push(envelope),
    deliver(delivery: Delivery): void {
      delivered.push(delivery);
      onDelivery(delivery);
    },
    refuse: (refusal: Refusal) => void refused.push(refusal),
    miss: () => {},
    confirm: (confirmation: Confirmation) => void confirmed.push(confirmation),
    proposed: (ticket: number) => void proposed.push(ticket),
    lose: (gone: Lost) => void lost.push(gone),
    blocked() {},
    behind: (group: GroupId) => void behind.push(group),
    crash: (error: Error) => void crashes.push(error),
  };
  const host = new Host({ core, journal, clock, outlets });
  const messages = (): string[] =>
    sent.filter(({ message }) => message.kind !== "heartbeat").map(({ to, message }) =>
      `${to.join()}: ${describe(message)}`
    );
  const stop = async (): Promise<void> => {
    host.stop();
    disk.letGo();
    await journal.close();
  };
  host.submit({ kind: "wake" });
  return {
    host,
    core,
    disk,
    clock,
    sent,
    delivered,
    refused,
    confirmed,
    proposed,
    lost,
    behind,
    crashes,
    messages,
    stop,
  };
}

/** Advances virtual time until the condition holds. */
async function runUntil({ clock }: Fixture, condition: () => boolean): Promise<void> {
  for (let steps = 0; !condition(); steps++) {
    if (steps === 1_000) throw new Error(`Timed out waiting for ${condition}`);
    await clock.pass(5);
  }
}

const leads = ({ core }: Fixture) => (): boolean =>
  core.view().groups[0]!.coordinates !== 0 && core.view().groups[0]!.decided > 0;
const propose = (ticket: number, payload = new Uint8Array(10)): Input => ({
  kind: "propose",
  ticket,
  group: 1,
  payload,
});

test("a message that depends on a record is sent only once the record is durable", async () => {
  const node = await start(three);
  // Let the initial listening period pass. No peer sends anything.
  await node.clock.pass(300);
  node.disk.hold = true;
  node.host.submit({
    kind: "receive",
    from: 2,
    message: { kind: "prepare", group: 1, ballot: ballot(5, 2), preVote: false, released: 0 },
  });
  await node.clock.pass(60);
  expect(node.messages().filter((line) => line.includes("promise"))).toEqual([]);
  expect(node.sent.length).toBeGreaterThan(0);
  node.disk.letGo();
  await runUntil(node, () => node.messages().some((line) => line.includes("promise")));
  expect(node.messages().filter((line) => line.includes("promise"))).toEqual([
    "2: promise g1 b=5.2 granted log=none/0 decided=0",
  ]);
  await node.stop();
});

test("a message waits for the records of earlier ticks, although its own tick has none", async () => {
  const node = await start(three);
  await node.clock.pass(300);
  node.disk.hold = true;
  const drain = node.core.drain.bind(node.core);
  const promised = { group: 1, ballot: ballot(5, 2) };
  node.host.submit({
    kind: "receive",
    from: 2,
    message: { kind: "prepare", ...promised, preVote: false, released: 0 },
  });
  await node.clock.pass(5);
  // As for a repeated accept, which needs no new record.
  const vote: Envelope = { to: [2], message: { kind: "vote", ...promised, ring: false, votes: [] } };
  spyOn(node.core, "drain").mockImplementationOnce(() => ({ ...drain(), sendAfterPersist: [vote] }));
  node.host.submit({ kind: "wake" });
  await node.clock.pass(60);
  expect(node.sent).not.toContain(vote);
  node.disk.letGo();
  await runUntil(node, () => node.sent.includes(vote));
  await node.stop();
});

test("the inputs of one tick share one append, and are delivered in order", async () => {
  const node = await start();
  await runUntil(node, leads(node));
  node.host.submit({ kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  await node.clock.pass(10);
  node.disk.calls.length = 0;
  for (let ticket = 1; ticket <= 50; ticket++) node.host.submit(propose(ticket, new Uint8Array([ticket])));
  await runUntil(node, () => node.delivered.reduce((sum, { from, to }) => sum + to - from, 0) === 50);
  expect(node.disk.calls.filter((call) => call.startsWith("write")).length).toBeLessThanOrEqual(2);
  expect(node.proposed).toEqual([50]);
  await node.stop();
});

test("a replica resumes in the next tick, however many inputs precede it", async () => {
  const node = await start();
  await runUntil(node, leads(node));
  const subscriptions: number[] = [];
  const drain = node.core.drain.bind(node.core);
  node.core.drain = () => {
    subscriptions.push(node.core.view().subscriptions.length);
    return drain();
  };
  for (let count = 0; count < 5_000; count++) node.host.submit({ kind: "wake" });
  const subscription = { subscription: 1, groups: [1], after: null, demand: Infinity, usesBarrier: true };
  node.host.submit({ kind: "subscribe", ...subscription });
  await runUntil(node, () => subscriptions.length > 0);
  expect(subscriptions[0]).toBe(1);
  await node.stop();
});

test("a refusal comes before its ticket is settled, a confirmation after the deliveries it covers", async () => {
  const node = await start();
  await runUntil(node, leads(node));
  node.host.submit({ kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  node.host.submit(propose(1, new Uint8Array(defaultLimits.payloadBytesMax + 1)));
  node.host.submit(propose(2));
  await runUntil(node, () => node.delivered.length === 1);
  expect(node.refused.map(({ ticket, code }) => [ticket, code])).toEqual([[1, "too-large"]]);
  node.host.submit({ kind: "confirm", request: 9, subscription: 1, groups: [1] });
  await runUntil(node, () => node.confirmed.length === 1);
  expect(node.confirmed[0]!.request).toBe(9);
  expect(node.confirmed[0]!.position.major).toBe(node.delivered[0]!.entry.stamp);
  await node.stop();
});

test("a failed sync crashes the node once, and messages that waited for it are never sent", async () => {
  const node = await start(three);
  await node.clock.pass(300);
  node.disk.failSync = new Error("EIO: i/o error");
  const prepare = (round: number): Input => ({
    kind: "receive",
    from: 2,
    message: { kind: "prepare", group: 1, ballot: ballot(round, 2), preVote: false, released: 0 },
  });
  node.host.submit(prepare(5));
  await node.clock.pass(5);
  node.host.submit(prepare(6));
  await runUntil(node, () => node.crashes.length > 0);
  const sent = node.sent.length;
  await node.clock.pass(100);
  expect(node.crashes.map((error) => error.message)).toEqual([
    'Cannot write the journal in "/test": EIO: i/o error',
  ]);
  expect(node.messages().filter((line) => line.includes("promise"))).toEqual([]);
  expect(node.sent.length).toBe(sent);
  await node.stop();
});

test("an exception in a tick stops the node, once", async () => {
  const node = await start(one, () => {
    throw new Error("Cannot apply a command: the machine is broken");
  });
  await runUntil(node, leads(node));
  node.host.submit({ kind: "subscribe", subscription: 1, groups: [1], after: "now", demand: Infinity });
  node.host.submit(propose(1));
  node.host.submit(propose(2));
  await runUntil(node, () => node.crashes.length > 0);
  node.host.submit(propose(3));
  await node.clock.pass(50);
  expect(node.crashes.map((error) => error.message)).toEqual([
    "Cannot apply a command: the machine is broken",
  ]);
  expect(node.delivered.length).toBe(1);
  await node.stop();
});

test("an idle node ticks only occasionally", async () => {
  const node = await start();
  await runUntil(node, leads(node));
  await node.clock.pass(600);
  let ticks = 0;
  const drain = node.core.drain.bind(node.core);
  node.core.drain = () => {
    ticks++;
    return drain();
  };
  await node.clock.pass(500);
  expect(ticks).toBeLessThan(20);
  await node.stop();
});

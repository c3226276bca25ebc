/** Replicas compared with each other: equal state from equal commands, restarts, and routing of responses. */
import { expect, spyOn, test } from "bun:test";
import * as fc from "fast-check";
import { commandPosition } from "../../../core/position.ts";
import { Prng } from "../../../core/prng.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import { backupStream } from "../../../services/backup/source.ts";
import { PeerServer } from "../../../services/call/peers/server.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import {
  catalogService,
  headerBytes,
  kvService,
  logService,
  multicastService,
  stamp,
} from "../../../services/machines/command.ts";
import { createServices } from "../../../services/services.ts";
import { settled } from "../../harness/sequencer.ts";
import { servicesCluster, twoGroups } from "../../harness/services_cluster.ts";
import { load } from "../../harness/services_load.ts";
import { appendToLogs } from "../../../services/dispatch/logs/append.ts";

test("replicas that received the same commands have the same state, however they arrived", async () => {
  for (const seed of [1, 2, 3]) {
    const { services, orderers, sequencer, timers } = servicesCluster({
      nodes: 3,
      topology: twoGroups,
      seed,
    });
    const random = new Prng(seed);
    await load(services.slice(0, 2), random, 150);
    orderers[2]!.pause();
    await load(services.slice(0, 2), random, 50);
    orderers[2]!.resume();
    await settled();
    const digest = services[0]!.digest();
    expect(Object.keys(digest).sort()).toEqual([
      "eu/catalog",
      "eu/kv",
      "eu/log",
      "eu/log-sessions",
      "eu/messages",
      "eu/queue",
      "eu/retentions",
      "eu/sessions",
      "eu/txn",
      "us/kv",
      "us/log",
      "us/log-sessions",
      "us/messages",
      "us/queue",
      "us/retentions",
      "us/sessions",
      "us/txn",
      "world/messages",
      "world/sessions",
    ]);
    expect(services.map((each) => each.digest())).toEqual([digest, digest, digest]);
    // A new or restarted node catches up by replaying everything.
    const restarted = createServices(sequencer.node(1, 2), { after: timers.after, encodeCbor, decodeCbor });
    await settled();
    expect(restarted.digest()).toEqual(digest);
    expect(restarted.position()).toBe(services[0]!.position());
  }
});

test("malformed commands are skipped identically at every node", async () => {
  const { services, sequencer } = servicesCluster({ nodes: 2, topology: twoGroups });
  await load(services, new Prng(5), 30);
  const before = services[0]!.digest();
  const services8 = [kvService, logService, multicastService, catalogService, 4, 255];
  const bytes = await fc.sample(fc.tuple(fc.constantFrom(...services8), fc.uint8Array({ maxLength: 12 })), {
    numRuns: 500,
    seed: 9,
  });
  for (const [service, body] of bytes) {
    sequencer.inject(1 + body.length % 3, body);
    const command = new Uint8Array(headerBytes + body.length);
    command.set(body, headerBytes);
    sequencer.inject(1 + body.length % 3, stamp(command, service, 1));
  }
  await settled();
  expect(services[1]!.digest()).toEqual(services[0]!.digest());
  expect(services[0]!.digest()).toEqual(before);
  expect((await services[0]!.kv.put("still", "alive")).ok).toBe(true);
});

test("a replica's position follows its deliveries, even if they end with nothing to apply", async () => {
  let repeated = 0;
  for (let seed = 1; seed <= 20; seed++) {
    const { services: [a], sequencer } = servicesCluster({ nodes: 1, seed });
    for (let n = 0; n < 10; n++) {
      await a!.kv.put("k", `${n}`);
      await settled();
      const last = sequencer.ordered.at(-1)!;
      const position = commandPosition(
        sequencer.topology.order,
        last.group,
        last.entry,
        last.entry.count - 1,
      );
      expect(a!.replicas[0]!.applied).toEqual(position);
      if (last.repeated?.has(last.entry.batches.length - 1)) repeated++;
    }
  }
  expect(repeated).toBeGreaterThan(0);
});

test("a response belongs to one incarnation: the same request number of an earlier one settles nothing", async () => {
  const { services, sequencer, orderers } = servicesCluster({ nodes: 1 });
  const former = sequencer.node(1, 77);
  sequencer.losing = true;
  let settledWith: unknown = null;
  services[0]!.kv.put("k", "ours").then((result) => settledWith = result);
  sequencer.losing = false;
  // The first requests of both incarnations have the same number.
  former.propose(1, stamp(encodePut("k", "", new Uint8Array(1), "always"), kvService, 1), () => {});
  await settled();
  expect([settledWith, services[0]!.stats().waiting]).toEqual([null, 1]);
  orderers[0]!.propose(1, stamp(encodePut("k", "", new Uint8Array(2), "always"), kvService, 1), () => {});
  await settled();
  expect(settledWith).toMatchObject({ ok: true, created: false });
});

test("logs wait for what spans their group; the KV store does not", () => {
  const { orderers, services } = servicesCluster({ nodes: 1, topology: twoGroups });
  expect(orderers[0]!.view().map(({ groups }) => groups)).toEqual([[1], [1, 3], [2], [2, 3], [3]]);
  expect(
    services[0]!.stats().replicas.map((
      { group, merges, kv, log },
    ) => [group, merges, kv !== null, log !== null]),
  ).toEqual([
    ["eu", ["eu"], true, false],
    ["eu", ["eu", "world"], false, true],
    ["us", ["us"], true, false],
    ["us", ["us", "world"], false, true],
    ["world", ["world"], false, false],
  ]);
});

test("stats report what each replica holds", async () => {
  const { services: [a] } = servicesCluster({ nodes: 1 });
  await a!.kv.put("key", new Uint8Array(10));
  await a!.log("l").create();
  await a!.log("l").append(new Uint8Array(20));
  const [replica] = a!.stats().replicas;
  expect(replica).toMatchObject({
    group: "main",
    commands: 3,
    kv: { entries: 1, bytes: 14 },
    log: { logs: 1, records: 1, bytes: 20 },
  });
  expect(a!.stats()).toMatchObject({ waiting: 0, streams: 0 });
});

test("a peer's call for a group that this node does not know is refused, so that another replica is tried", async () => {
  const { context } = servicesCluster({ nodes: 3, topology: twoGroups }).services[0]!;
  const opening = backupStream.open(context, { group: 9 }, new AbortController().signal);
  await expect(opening).rejects.toMatchObject({ code: "joining", retryable: true });
});

test.each(["before", "after"])(
  "an append finds its log again if the group is unknown %s the lookup",
  async (when) => {
    const node = servicesCluster({ nodes: 3, topology: twoGroups }).services[0]!;
    await node.log("a").create({ group: "eu" });
    const { machine } = node.context.replicas.catalog();
    const entry = { ...machine.find("a")!, ...when === "before" && { home: 9 } };
    using _ = spyOn(machine, "find").mockReturnValueOnce(entry);
    const appending = appendToLogs(node.context, ["a"], ["record"], undefined);
    entry.home = 9;
    expect(await appending).toMatchObject([{ log: "a", first: 0 }]);
  },
);

test.each(["changes", "commands", "messages"])(
  "so is a peer's stream of %s in an unknown group",
  async (name) => {
    const { context } = servicesCluster({ nodes: 3, topology: twoGroups }).services[0]!;
    const codec = { encode: encodeCbor, decode: decodeCbor };
    const keys = { from: "", to: null };
    const args = { group: 9, addressed: [9], keys, owned: [keys] };
    const request = encodeCbor({ kind: "open", name, args, stream: "1", groups: [9] });
    const replies = new PeerServer(context, codec as never, undefined).serve(
      request,
      new AbortController().signal,
    );
    expect((await Array.fromAsync(replies)).map(decodeCbor)).toMatchObject([{
      error: { code: "joining", retryable: true },
    }]);
  },
);

/** Poison commands, wrong replicas and foreign records: what is recorded stands, and the partition has a way to continue. */
import { expect, test } from "bun:test";
import { storeFailure } from "../../../edge/state_machine/acquire.ts";
import { acceptReplay, skipCommand } from "../../../edge/state_machine/decisions.ts";
import { digestOfItems } from "../../../edge/state_machine/items.ts";
import { findLatest } from "../../../edge/state_machine/snapshots.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { listing } from "./kit.ts";
import { errorOf, type Ledger, ledger, startLedgers } from "./ledger.ts";

onVirtualTime();

const both = ["a/m", "b/m"];

test(
  "a higher version finishes a poison command, from the state before it",
  reaching(
    ["state machine: the state before an unfinished command is rebuilt"],
    async () => {
      await using scene = await startLedgers();
      const old = await scene.serve(ledger(1, { poison: "bad" }));
      await scene.call("deposit");
      const bad = scene.call("bad");
      await errorOf(old);
      await scene.serve(ledger(2));
      expect([await bad, await scene.call("balance")]).toEqual([true, 199]);
    },
  ),
);

test.each([[0, 0], [1, 2]])(
  "mended code must repeat an exchange: version %d to %d",
  (from, to) =>
    reaching(["state machine: a replica departs from a recorded exchange"], async () => {
      await using scene = await startLedgers();
      await scene.serve(ledger(from), "b/m");
      const old = await scene.serve(ledger(from, { poison: "bad" }));
      const call = scene.machine.call(both, { say: "bad" }, { timeoutMs: 60_000 });
      await errorOf(old);
      const { message } = await errorOf(await scene.serve(ledger(to, { apply: () => false })));
      expect(message).toContain('it would send nothing to an exchange, and another replica has sent "bad"');
      expect(message).not.toContain("start that code");
      await scene.serve(ledger(to));
      expect(await call).toEqual({ "a/m": true, "b/m": true });
    })(),
);

test("only a forced decision departs from an exchange", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1), "b/m");
  const old = await scene.serve(ledger(1, { poison: "bad" }));
  const call = scene.machine.call(both, { say: "bad" }, { timeoutMs: 60_000 });
  await errorOf(old);
  expect((await failure(skipCommand(scene.node, "a/m", { offset: 0 }))).message).toEndWith("--force");
  await acceptReplay(scene.node, "a/m", { version: 1 });
  await errorOf(await scene.serve(ledger(1, { apply: () => false })));
  await acceptReplay(scene.node, "a/m", { version: 1, force: true });
  await scene.serve(ledger(1, { apply: () => false }));
  expect(await call).toEqual({ "a/m": false, "b/m": true });
});

test("no replica sends a value for a command that another has completed without it", async () => {
  await using scene = await startLedgers();
  await (await scene.serve(listing(), "b/m")).replica.stop();
  await scene.serve({ ...listing(), apply: () => "refused" });
  await scene.serve({
    ...listing(),
    apply: (_, { exchange }) => scene.sleep(200).then(() => exchange("late")),
  });
  const call = scene.machine.call(both, { say: 1 });
  await scene.sleep(600);
  await scene.serve(listing(), "b/m");
  expect(await call).toEqual({ "a/m": "refused", "b/m": { "b/m": 1 } });
});

test.each([0, 1])(
  "version %d: a replay checks exchanges, even if the result is the same",
  async (version) => {
    await using scene = await startLedgers();
    const { kill } = await scene.serve(ledger(version));
    await scene.serve(ledger(version), "b/m");
    await scene.machine.call(both, { say: 1 });
    kill();
    const changed: Ledger["apply"][] = [() => true, (_, { exchange }) => exchange(2).then(() => true)];
    for (const apply of changed) {
      expect((await errorOf(await scene.serve(ledger(version, { apply })))).facts).toMatchObject({
        reason: "diverged",
        offset: 0,
      });
    }
  },
);

test("a partition that has left out an exchange says so while it waits in the next", async () => {
  await using scene = await startLedgers();
  await scene.serve(listing());
  await (await scene.serve(listing(), "b/m")).replica.stop();
  const first = scene.machine.callEach({ "a/m": "plain", "b/m": { say: 1 } });
  await scene.sleep(50);
  const second = scene.machine.call(both, { say: 2 });
  await scene.sleep(50);
  await scene.serve(listing(), "b/m");
  expect((await Promise.all([first, second])).map((results) => results["b/m"])).toEqual([{ "b/m": 1 }, {
    "a/m": 2,
    "b/m": 2,
  }]);
});

test("commands with one id and time do not share their exchanges", async () => {
  await using scene = await startLedgers();
  const machines = [listing(), listing()];
  for (const [index, name] of both.entries()) {
    const log = scene.node.log(`${name}/commands`);
    const commands = [index === 0 ? "plain" : { say: 0 }, { say: 1 }, { say: 2 }];
    await log.create();
    const records = commands.map((command) =>
      JSON.stringify({ id: "0123456789abcdef", partitions: both, command })
    );
    await log.appendAll(records, { appendedAtMs: [1, 1, 1] });
  }
  for (const [index, name] of both.entries()) await scene.serve(machines[index]!, name);
  await until("both have applied all", () => machines.every(({ list }) => list.length === 3));
  const shared = [1, 2].map((value) => ({ "a/m": value, "b/m": value }));
  expect(machines.map(({ list }) => list)).toEqual([["plain", ...shared], [{ "b/m": 0 }, ...shared]]);
});

test(
  "a wrong replica that responds first stops no other, however often",
  reaching(
    ["state machine: a replica that disagrees discards its state"],
    async () => {
      await using scene = await startLedgers();
      const canary = await scene.serve(ledger(0, {
        apply(command) {
          return command === "balance" ? this.balance : { ok: this.balance! += 100 };
        },
      }));
      await scene.call("balance");
      const healthy = await scene.serve(ledger(0));
      for (let calls = 0; calls < 6; calls++) await scene.call("deposit").then(() => scene.sleep(500));
      expect(healthy.reported.filter((text) => text.includes("discards its state")).length).toBe(4);
      await canary.replica.stop();
      expect([await scene.call("balance"), healthy.error]).toEqual([600, undefined]);
    },
  ),
);

test("if the wrong replica is gone, the others stop, and an operator lets them replay", async () => {
  await using scene = await startLedgers();
  const canary = await scene.serve(ledger(0, { apply: (command) => command === "balance" ? 0 : "wrong" }));
  await scene.call("balance");
  const healthy = await scene.serve(ledger(0));
  await scene.call("deposit");
  canary.kill();
  expect((await errorOf(healthy)).message).toEndWith("carillon machine accept a/m 0");
  await acceptReplay(scene.node, "a/m", { version: 0 });
  await scene.serve(ledger(0));
  expect(await scene.call("balance")).toBe(100);
});

test(
  "states are compared after a snapshot, and a wrong snapshot is replaced",
  reaching(["state machine: states are compared"], async () => {
    await using scene = await startLedgers();
    await scene.serve(ledger(1));
    await scene.call("balance");
    const wrong = ledger(1, { fee: 1 });
    const { replica, reported } = await scene.serve(wrong);
    await scene.sleep(200);
    await scene.call("deposit");
    await replica.snapshot();
    await scene.sleep(2_000);
    expect([wrong.balance, reported]).toEqual([100, [expect.stringContaining("lists other items")]]);
  }),
);

test.each(["old", "new"])(
  "changed code without a new version is noticed when the %s replica stops",
  async (which) => {
    await using scene = await startLedgers();
    const old = await scene.serve(ledger(1));
    await scene.call("balance");
    await old.replica.snapshot();
    const next = await scene.serve(ledger(1, { fee: 1 }));
    await scene.sleep(200);
    await scene.call("deposit");
    await scene.sleep(200);
    await (which === "old" ? old : next).replica.stop();
    await scene.sleep(1_000);
    const later = ledger(1);
    await scene.serve(later);
    expect([later.balance, await scene.call("balance"), [...old.reported, ...next.reported].length]).toEqual([
      100,
      100,
      1,
    ]);
  },
);

test("a state's digest ignores the order of items and fields, and nothing else", async () => {
  const states = [[{ a: 1, b: [1, 2] }, 3], [3, { b: [1, 2], a: 1 }], [{ a: 1, b: [2, 1] }, 3], [
    { a: 1, b: [1, 2] },
    3,
    3,
  ]];
  const digests = await Promise.all(states.map(digestOfItems));
  expect(digests.map((digest) => digests.indexOf(digest))).toEqual([0, 0, 2, 3]);
});

test("an operator skips a poison command or a record of a newer format, but no completed one", async () => {
  await using scene = await startLedgers();
  const serve = () => scene.serve(ledger(0, { poison: "bad" }));
  const first = await serve();
  await scene.call("deposit");
  const bad = failure(scene.call("bad"));
  await errorOf(first);
  await scene.node.log("a/m/commands").append('{"v":3}');
  for (const offset of [0, 2]) {
    expect((await failure(skipCommand(scene.node, "a/m", { offset }))).code).toBe("unexpected-offset");
  }
  for (const offset of [1, 1]) await skipCommand(scene.node, "a/m", { offset });
  expect(await bad).toMatchObject({ code: "cancelled", outcome: "none" });
  expect((await errorOf(await serve())).message).toEndWith("carillon machine skip a/m 2");
  await skipCommand(scene.node, "a/m", { offset: 2 });
  await serve();
  expect(await scene.call("balance")).toBe(100);
});

test("unreadable records in any log stop no replica", async () => {
  await using scene = await startLedgers();
  const { kill } = await scene.serve(ledger(1));
  await scene.call("deposit");
  kill();
  const records = [
    "text",
    '{"v":2}',
    '{"id":"x"}',
    '{"v":1,"writer":"w","complete":{}}\n',
    new Uint8Array([255]),
  ];
  for (const name of ["commands", "snapshots", "notices"]) {
    await scene.node.log(`a/m/${name}`).appendAll(records);
  }
  await scene.node.log("a/m/results").append("text");
  const { replica } = await scene.serve(ledger(1, { balance: 7 }));
  expect(await scene.call("balance")).toBe(100);
  await replica.snapshot();
});

test("a replay by changed code without a new version is corrected by the running replica", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1));
  await scene.call("deposit");
  const changed = ledger(1, { fee: 1 });
  const { reported } = await scene.serve(changed);
  await scene.sleep(1_000);
  expect([changed.balance, reported.length]).toEqual([100, 1]);
});

slow.test.each(["due", "due at its end", "requested", "due after a slow comparison"])(
  "a wrong replay becomes no snapshot that is %s",
  async (when) => {
    await using scene = await startLedgers();
    const old = await scene.serve(ledger(1));
    if (when.endsWith("comparison")) await scene.call("balance").then(() => old.replica.snapshot());
    await scene.sleep(200);
    for (let calls = 0; calls < 4; calls++) await scene.call("deposit");
    const changed = ledger(1, {
      fee: 1,
      async apply(command, context) {
        await scene.sleep(10);
        return ledger(1).apply.call(this, command, context);
      },
      async snapshot({ resume }) {
        const items = [this.balance];
        resume();
        await scene.sleep(100);
        return items;
      },
    });
    const snapshots = scene.node.log("a/m/snapshots");
    const snapshotEvery = when === "requested" ? 100 : when === "due at its end" ? 4 : 2;
    const { replica } = await scene.serve(changed, "a/m", { snapshotEvery });
    if (when === "requested") replica.snapshot().catch(() => {});
    const digests = new Set<unknown>();
    for (let polls = 0; polls < 1_000; polls++) {
      digests.add((await findLatest("a/m", (terms) => snapshots.read(terms))).complete!.digest);
      await scene.sleep(2);
    }
    expect([...digests]).toEqual([await digestOfItems([0]), await digestOfItems([400])]);
    expect(changed.balance).toBe(400);
  },
);

test.each(["has completed a command", "has an accepted replay"])(
  "a replica that %s takes snapshots before the end of its backlog",
  async (how) => {
    await using scene = await startLedgers();
    await (await scene.serve(ledger(1), "b/m")).replica.stop();
    const { kill } = await scene.serve(ledger(1));
    await scene.call("deposit");
    kill();
    if (how.endsWith("replay")) await acceptReplay(scene.node, "a/m", { version: 1 });
    else for (let calls = 0; calls < 10; calls++) scene.call("balance").catch(() => {});
    await scene.sleep(100);
    scene.machine.call(both, { say: "waits for ever" }).catch(() => {});
    await scene.sleep(100);
    const apply: Ledger["apply"] = (command, context) =>
      scene.sleep(200).then(() => ledger(1).apply.call(slow, command, context));
    const slow = ledger(1, { apply });
    await scene.serve(slow, "a/m", { snapshotEvery: 2 });
    await scene.sleep(5_000);
    const { complete } = await findLatest("a/m", (terms) => scene.node.log("a/m/snapshots").read(terms));
    expect(complete!.digest).toBe(await digestOfItems([100]));
  },
);

test("a forced skip frees a replica that waits for an exchange", async () => {
  await using scene = await startLedgers();
  await (await scene.serve(ledger(1), "b/m")).replica.stop();
  await scene.serve(ledger(1));
  const call = failure(scene.machine.call(both, { say: 1 }));
  await scene.sleep(200);
  await skipCommand(scene.node, "a/m", { offset: 0, force: true });
  expect([(await call).outcome, await scene.call("balance")]).toEqual(["unknown", 0]);
});

test("a failure of the store blames no command", async () => {
  await using scene = await startLedgers();
  const error = Object.assign(new Error("a migration has failed"), { [storeFailure]: true });
  const served = await scene.serve(ledger(1, { apply: () => Promise.reject(error) }));
  scene.call("deposit").catch(() => {});
  await errorOf(served);
  const { records: [notice] } = await scene.node.log("a/m/notices").read();
  expect(notice!.json()).not.toHaveProperty("threwAt");
});

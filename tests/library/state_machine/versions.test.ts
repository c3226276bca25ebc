/** Deployments and rollbacks: a command that any replica has completed keeps its rules. */
import { expect, test } from "bun:test";
import { acceptReplay } from "../../../edge/state_machine/decisions.ts";
import fixture from "../../data/state_machine_2.json" with { type: "json" };
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { errorOf, type Ledger, ledger, startLedgers } from "./ledger.ts";

onVirtualTime();

test.each([0, 1])(
  "version %d: a replica over its predecessor's state begins from the initial one",
  (version) =>
    reaching(["state machine: the initial state is saved"], async () => {
      await using scene = await startLedgers();
      const first = ledger(version, { balance: 5 });
      const { kill } = await scene.serve(first);
      await scene.call("deposit");
      kill();
      await scene.serve({ ...first });
      expect(await scene.call("balance")).toBe(105);
    })(),
);

test("replicas that start together get one initial state", async () => {
  await using scene = await startLedgers();
  const machines = [1, 2, 3].map((balance) => ledger(1, { balance }));
  await Promise.all(machines.map((machine) => scene.serve(machine)));
  expect(new Set(machines.map(({ balance }) => balance)).size).toBe(1);
});

test("a node that closes while the initial state is saved is not a failure of the machine", async () => {
  await using scene = await startLedgers();
  async function* snapshot() {
    await scene.node.close();
    yield ["balance", 0] as const;
  }
  expect((await failure(scene.serve(ledger(1, { snapshot })))).code).toBe("closed");
});

test("a program without a version still needs no working snapshot to restart", async () => {
  await using scene = await startLedgers();
  const unused = { snapshot: () => [], restore: () => Promise.reject(new Error("never needed")) };
  const { replica } = await scene.serve(ledger(0, unused));
  await scene.call("deposit");
  await replica.stop();
  await scene.serve(ledger(0, unused));
  expect(await scene.call("balance")).toBe(100);
});

test("a snapshot right after `serve` has all completed commands", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(0));
  await Promise.all([scene.call("deposit"), scene.call("deposit")]);
  await (await scene.serve(ledger(0))).replica.snapshot();
  expect((await scene.serve(ledger(0))).replica.offset).toBe(2);
});

test("after a stop, the next version continues from its snapshot, with the commands that have waited", async () => {
  await using scene = await startLedgers();
  const { replica } = await scene.serve(ledger(1));
  await scene.call("deposit");
  await replica.stop();
  const queued = scene.call("deposit");
  await scene.sleep(50);
  const next = ledger(2);
  await scene.serve(next);
  expect([await queued, await scene.call("balance"), next.restored]).toEqual([true, 199, [1]]);
});

test(
  "a rolling deployment switches once while calls continue, and so does its rollback",
  reaching([
    "state machine: a replica yields to a higher version",
    "state machine: a lower version takes over",
  ], async () => {
    await using scene = await startLedgers();
    const old = [await scene.serve(ledger(1)), await scene.serve(ledger(1))];
    await scene.call("deposit");
    const next = await scene.serve(ledger(2));
    for (let calls = 0; calls < 10; calls++) await scene.call("deposit").then(() => scene.sleep(50));
    old.push(await scene.serve(ledger(1)));
    await scene.sleep(5_000);
    await scene.call("deposit");
    expect([...old, next].map(({ replica }) => replica.waiting)).toEqual([true, true, true, false]);
    await next.replica.stop();
    await scene.call("deposit");
    const { records } = await scene.node.log("a/m/results").read();
    const versions = records.flatMap((record) => record.json<{ version?: number }>().version ?? []);
    expect(versions.join("")).toMatch(/^1+2+1$/);
    expect(await scene.call("balance")).toBe(versions.reduce((sum, version) => sum + 101 - version, 0));
    expect([...old, next].flatMap(({ error, reported }) => error?.message ?? reported)).toEqual([]);
  }),
);

test.each([0, 1])(
  "code that has the rules of version %d replays them, and needs no snapshot",
  async (old) => {
    await using scene = await startLedgers();
    const { kill } = await scene.serve(ledger(old));
    await scene.call("deposit");
    kill();
    await scene.serve(ledger(2, { earlierVersions: [old] }));
    await scene.sleep(300);
    await scene.call("deposit");
    const later = ledger(2, { earlierVersions: [old] });
    expect((await scene.serve(later)).replica.offset).toBe(0);
    await scene.sleep(300);
    expect([await scene.call("balance"), later.balance]).toEqual([199, 199]);
  },
);

test.each([["the old code", 100], ["the operator", 99]])(
  "without old replicas, a new version waits for %s",
  (who, balance) =>
    reaching(["state machine: a command was completed under other rules"], async () => {
      await using scene = await startLedgers();
      const { kill } = await scene.serve(ledger(1));
      await scene.call("deposit");
      kill();
      const next = ledger(2);
      const served = await scene.serve(next);
      expect(await until("it reports", () => served.reported[0])).toContain("Start version 1 until");
      expect(next.balance).toBe(0);
      if (who === "the old code") await scene.serve(ledger(1));
      else await acceptReplay(scene.node, "a/m", { version: 2 });
      expect(await scene.call("balance")).toBe(balance);
      served.kill();
      await scene.serve(ledger(2));
      expect(await scene.call("balance")).toBe(balance);
    })(),
);

test("old replicas wait for a slow restore, and continue if the new version dies", async () => {
  await using scene = await startLedgers();
  const old = await scene.serve(ledger(1));
  await scene.call("deposit");
  const next = await scene.serve(ledger(2, {
    async restore(items) {
      for await (const item of items) if (item !== 0) await new Promise(() => {});
    },
  }));
  await until("the old one stands by", () => old.replica.waiting);
  const queued = scene.call("deposit");
  await scene.sleep(6_000);
  expect(old.replica.waiting).toBe(true);
  next.kill();
  expect([await queued, await scene.call("balance")]).toEqual([true, 200]);
});

test("a rollback is refused if the old code loses a part of the newer snapshot, until that is accepted", async () => {
  await using scene = await startLedgers();
  const { replica } = await scene.serve(ledger(2, {
    snapshot() {
      return ["more", this.balance];
    },
  }));
  await scene.call("deposit");
  await replica.stop();
  const queued = scene.call("balance");
  expect((await errorOf(await scene.serve(ledger(1)))).message).toContain(
    "deploy the old rules as version 3",
  );
  await acceptReplay(scene.node, "a/m", { version: 1 });
  await scene.serve(ledger(1));
  expect(await queued).toBe(99);
});

test(
  "a replica that loses a command to another version discards its state, and sends nothing from it",
  reaching(
    ["state machine: another version has completed a command first"],
    async () => {
      await using scene = await startLedgers();
      const slow = Promise.withResolvers<void>();
      const telling = (version: number, changes: Partial<Ledger> = {}) =>
        ledger(version, {
          async apply(command, context) {
            if (version === 1) await slow.promise;
            if (command !== "tell") return await ledger(version).apply.call(this, command, context);
            if (version === 2) await scene.sleep(1_000);
            return (await context.exchange(this.balance))["a/m"];
          },
          ...changes,
        });
      const commits: string[] = [];
      await scene.serve(telling(3), "b/m");
      await scene.serve(telling(1, { cursor: null, commit: (cursor) => void commits.push(cursor) }));
      const first = scene.call("deposit");
      await scene.sleep(50);
      const told = scene.machine.call(["a/m", "b/m"], "tell");
      await scene.serve(telling(2));
      await first;
      slow.resolve();
      expect([await told, commits]).toEqual([{ "a/m": 99, "b/m": 99 }, []]);
    },
  ),
);

test("a store whose next results are deleted restores, if only they told the rules", async () => {
  await using scene = await startLedgers();
  let cursor: string | null = null;
  const commit = (text: string) => void (cursor = text);
  await (await scene.serve(ledger(1, { cursor, commit }))).replica.stop();
  const queued = scene.call("deposit");
  await scene.sleep(50);
  await scene.serve(ledger(2));
  await queued;
  await scene.sleep(300);
  await scene.node.log("a/m/results").trim(1);
  const returned = ledger(2, { earlierVersions: [1], cursor, commit });
  await scene.serve(returned);
  await scene.sleep(500);
  expect(returned.balance).toBe(99);
});

test("`earlierVersions` must be lower, and a `restore` must replace the state", async () => {
  await using scene = await startLedgers();
  expect((await failure(scene.serve(ledger(1, { earlierVersions: [1] })))).code).toBe("bad-request");
  await scene.serve(ledger(1));
  const merging = ledger(1, { balance: 7, restore: async (items) => void await Array.fromAsync(items) });
  expect((await failure(scene.serve(merging))).message).toContain("`restore` must replace the whole state");
});

test("a signal ends a `serve` whose `restore` hangs", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1));
  const ending = new AbortController();
  const hanging = ledger(1, { restore: () => new Promise(() => ending.abort()) });
  expect((await failure(scene.machine.serve("a/m", hanging, { signal: ending.signal }))).code).toBe(
    "cancelled",
  );
});

test("the logs and the cursor of format 2 open, with their digests", async () => {
  await using scene = await startLedgers();
  for (const [name, { first, records, atMs }] of Object.entries(fixture.logs)) {
    await scene.node.log(name).create({ first });
    await scene.node.log(name).appendAll(records, { appendedAtMs: atMs });
  }
  const { generation, position } = await scene.node.log("a/m/commands").info();
  const cursor = JSON.stringify({ ...JSON.parse(fixture.store.cursor), generation, position });
  const machines = [ledger(2), ledger(2, { ...fixture.store, cursor, commit() {} })];
  for (const machine of machines) await scene.serve(machine);
  expect(await scene.call("balance")).toBe(199);
  expect(machines.map(({ balance, restored }) => [balance, restored])).toEqual([[199, [1]], [199, []]]);
});

test(
  "old code never takes over items that were converted",
  async () => {
    await using scene = await startLedgers();
    const old = await scene.serve(ledger(1));
    await scene.call("deposit");
    const inCents = ledger(2, {
      readableFrom: undefined,
      async restore(items, writer) {
        for await (const item of items) this.balance = (item as number) * (writer === 1 ? 100 : 1);
      },
    });
    const next = await scene.serve(inCents);
    await scene.sleep(500);
    await scene.call("deposit");
    await next.replica.stop();
    expect(await until("it reports", () => old.reported[0])).toContain("has not declared `readableFrom: 1`");
    expect(old.replica.waiting).toBe(true);
  },
);

test("a build that has completed no command leaves no snapshot in the way of its rollback", async () => {
  await using scene = await startLedgers();
  const { kill } = await scene.serve(ledger(1));
  await scene.call("deposit");
  kill();
  const { replica } = await scene.serve(ledger(2, { earlierVersions: [1], snapshot: () => ["other"] }));
  await scene.sleep(500);
  await replica.stop();
  await scene.serve(ledger(1));
  expect(await scene.call("balance")).toBe(100);
});

test("a new version whose first command is slow gets more time", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1));
  await scene.serve(ledger(2, { apply: () => scene.sleep(5_000).then(() => "new") }));
  await scene.sleep(500);
  expect(await scene.call("balance")).toBe(0);
  await scene.sleep(4_000);
  expect(await scene.call("balance")).toBe("new");
});

test("code without a version leaves a snapshot before its poison command, for a version that waits", async () => {
  await using scene = await startLedgers();
  const old = await scene.serve(ledger(0, { poison: "bad" }));
  await scene.call("deposit");
  const bad = scene.call("bad");
  await errorOf(old);
  const { reported } = await scene.serve(ledger(1));
  await until("it waits", () => reported[0]);
  await scene.serve(ledger(0, { poison: "bad" }));
  expect([await bad, await scene.call("balance")]).toEqual([true, 200]);
});

test("an operator allows a rollback that was not declared, but not while a replica responds", async () => {
  await using scene = await startLedgers();
  const old = await scene.serve(ledger(1));
  const { replica } = await scene.serve(ledger(2, { readableFrom: undefined }));
  await until("the old one stands by, with its state", () => old.replica.waiting);
  await scene.call("deposit");
  expect((await failure(acceptReplay(scene.node, "a/m", { version: 1 }))).message).toContain(
    "still responds",
  );
  await replica.stop();
  await acceptReplay(scene.node, "a/m", { version: 1 });
  expect(await scene.call("balance")).toBe(99);
});

test("a machine's own field `version` means nothing, and `rulesVersion` must be a positive integer", async () => {
  await using scene = await startLedgers();
  for (const version of [3, 4]) {
    const { kill } = await scene.serve(Object.assign(ledger(0), { version }));
    await scene.call("deposit");
    kill();
  }
  await scene.serve(ledger(0));
  expect(await scene.call("balance")).toBe(200);
  for (const rulesVersion of [0, 1.5]) {
    expect((await failure(scene.serve(ledger(1, { rulesVersion })))).message).toContain("positive integer");
  }
});

test("a rollback that would replay commands is not advised as harmless", async () => {
  await using scene = await startLedgers();
  const { kill } = await scene.serve(ledger(2, { readableFrom: undefined }));
  await scene.call("deposit");
  kill();
  const { reported } = await scene.serve(ledger(1));
  scene.call("balance").catch(() => {});
  expect(await until("it reports", () => reported[0])).toContain("can change their effects");
});

test("a slow rebuild after a poison command does not hide the failure", async () => {
  await using scene = await startLedgers();
  const served = await scene.serve(ledger(1, {
    poison: "bad",
    async restore(items) {
      await scene.sleep(1_500);
      await ledger(1).restore.call(this, items);
    },
  }));
  await scene.call("deposit");
  scene.call("bad").catch(() => {});
  await errorOf(served);
  const { records } = await scene.node.log("a/m/notices").read();
  expect(records.map((record) => record.json())).toMatchObject([{ reason: "machine-failed", threwAt: 1 }]);
});

test("a new version reports nothing while the old one works through a backlog", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1, { apply: () => scene.sleep(1_000) }));
  const calls = Array.from({ length: 7 }, () => scene.call("slow"));
  await calls[0];
  const { reported } = await scene.serve(ledger(2));
  await Promise.all(calls);
  expect([await scene.call("deposit"), reported]).toEqual([true, []]);
});

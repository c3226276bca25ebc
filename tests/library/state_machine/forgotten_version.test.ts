/** Changed code under an unchanged version: a replay is checked against what was recorded, and no correct store is lost. */
import { expect, test } from "bun:test";
import { Buffer } from "node:buffer";
import { writeFileSync } from "node:fs";
import { acceptReplay } from "../../../edge/state_machine/decisions.ts";
import { digestOfItems } from "../../../edge/state_machine/items.ts";
import { findLatest } from "../../../edge/state_machine/snapshots.ts";
import fixture from "../../data/state_machine_3.json" with { type: "json" };
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { errorOf, type Ledger, ledger, startLedgers } from "./ledger.ts";

onVirtualTime();

type Scene = Awaited<ReturnType<typeof startLedgers>>;

/** The digest is the change of the balance. */
function withEffects(machine: Ledger, method = "A"): Ledger {
  const { apply } = machine;
  let before = 0;
  return Object.assign<Ledger, Partial<Ledger>>(machine, {
    apply(command, context) {
      before = machine.balance;
      return apply.call(machine, command, context);
    },
    digestEffects: () => `${method}${machine.balance - before}`,
  });
}

interface Disk {
  cursor: string | null;
  balance: number;
  readonly copies: number[];
}

const newDisk = (): Disk => ({ cursor: null, balance: 0, copies: [] });

function onDisk(disk: Disk, changes: Partial<Ledger> = {}, version = 1): Ledger {
  const machine: Ledger = ledger(version, {
    cursor: disk.cursor,
    balance: disk.balance,
    commit: (cursor) => void Object.assign(disk, { cursor, balance: machine.balance }),
    saveStoreCopy: () => `copy ${disk.copies.push(disk.balance)}`,
    ...changes,
  });
  return machine;
}

async function deposit(scene: Scene, count = 2): Promise<void> {
  for (let calls = 0; calls < count; calls++) await scene.call("deposit");
}

async function depositAndDie(scene: Scene, machine: Ledger): Promise<void> {
  const { kill } = await scene.serve(machine);
  await deposit(scene);
  await scene.sleep(1_500);
  kill();
}

async function snapshotHas(scene: Scene, balance: number): Promise<boolean> {
  const { complete } = await findLatest("a/m", (terms) => scene.node.log("a/m/snapshots").read(terms));
  return complete!.digest === await digestOfItems([balance]);
}

test.each<[string, (scene: Scene) => Promise<Ledger>, number]>([
  ["the old build", () => Promise.resolve(withEffects(ledger(1))), 200],
  ["a higher version", () => Promise.resolve(withEffects(ledger(2, { earlierVersions: [1] }))), 200],
  [
    "an accepted replay",
    (scene) => acceptReplay(scene.node, "a/m", { version: 1 }).then(() => withEffects(ledger(1, { fee: 1 }))),
    198,
  ],
])(
  "other effects stop a replay before it responds or saves, and %s continues",
  async (_, remedy, balance) => {
    await using scene = await startLedgers();
    await depositAndDie(scene, withEffects(ledger(1, { build: "one" })));
    const queued = scene.call("balance");
    const disk = newDisk();
    const error = await errorOf(
      await scene.serve(withEffects(onDisk(disk, { fee: 1 })), "a/m", { snapshotEvery: 1 }),
    );
    expect(error.facts).toMatchObject({ reason: "diverged", offset: 0 });
    expect(error.message).toMatch(
      /build "one".*`rulesVersion: 2, earlierVersions: \[1\]`.*machine accept a\/m 1$/,
    );
    expect([disk, await snapshotHas(scene, 0)]).toEqual([newDisk(), true]);
    await scene.serve(await remedy(scene));
    expect(await queued).toBe(balance);
  },
);

test("effects are checked under `earlierVersions`", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, withEffects(ledger(1)));
  const { message } = await errorOf(
    await scene.serve(withEffects(ledger(2, { earlierVersions: [1], fee: 1 }))),
  );
  expect(message).toContain("correct the rules of version 1");
  await scene.serve(withEffects(ledger(2, { earlierVersions: [1] })));
  expect(await scene.call("balance")).toBe(200);
});

test("a replay under `earlierVersions` alone is compared with a running replica", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, ledger(1));
  await scene.serve(ledger(2, { earlierVersions: [1] }));
  await scene.sleep(3_000);
  const changed = ledger(2, { earlierVersions: [1], fee: 1 });
  const { reported } = await scene.serve(changed);
  await scene.sleep(1_000);
  expect([changed.balance, reported]).toEqual([200, [expect.stringContaining("lists other items")]]);
});

test.each<[string, () => Ledger, () => Ledger, number]>([
  ["another build", () => ledger(1, { build: "one" }), () => ledger(1, { build: "two" }), 1],
  [
    "another build without a version",
    () => ledger(0, { build: "one" }),
    () => ledger(0, { build: "two" }),
    1,
  ],
  [
    "another method",
    () => withEffects(ledger(1, { build: "one" })),
    () => withEffects(ledger(1, { build: "two" }), "B"),
    1,
  ],
  [
    "the same build",
    () => ledger(1, { build: "ü; x".repeat(99) }),
    () => ledger(1, { build: "ü; x".repeat(99) }),
    0,
  ],
  ["an unnamed build", () => ledger(1), () => ledger(1, { build: "two" }), 0],
  [
    "a lower version",
    () => ledger(1, { build: "one" }),
    () => ledger(2, { build: "two", earlierVersions: [1] }),
    0,
  ],
  [
    "equal effects",
    () => withEffects(ledger(1, { build: "one" })),
    () => withEffects(ledger(1, { build: "two" })),
    0,
  ],
])("only an unchecked replay of another build warns: %s", async (_, old, next, warnings) => {
  await using scene = await startLedgers();
  await depositAndDie(scene, old());
  const served = await scene.serve(next());
  expect(await scene.call("balance")).toBe(200);
  await scene.sleep(5_000);
  await served.replica.snapshot();
  await served.replica.stop();
  expect([served.error, ...served.reported]).toEqual([
    undefined,
    ...Array(warnings).fill(expect.stringContaining('from offset 0: build "one"')),
  ]);
});

test.each(["a running replica", "a recorded digest"])(
  "a renamed build that %s confirms does not warn",
  async (by) => {
    await using scene = await startLedgers();
    await depositAndDie(scene, ledger(1, { build: "one" }));
    const old = await scene.serve(ledger(1, { build: "one" }));
    await scene.sleep(3_000);
    if (by === "a recorded digest") old.kill();
    const { reported, replica } = await scene.serve(ledger(1, { build: "two" }));
    await scene.sleep(5_000);
    await replica.stop();
    expect(reported).toEqual([]);
  },
);

test.each(["takes over", "stops"])(
  "a standby that has followed a killed build warns when it %s",
  async (when) => {
    await using scene = await startLedgers();
    const old = await scene.serve(ledger(1, { build: "one" }));
    await scene.call("balance").then(() => old.replica.snapshot());
    const { reported, replica } = await scene.serve(ledger(1, { build: "two", fee: 1 }));
    await scene.sleep(200);
    await deposit(scene);
    await scene.sleep(3_000);
    old.kill();
    expect(reported).toEqual([]);
    await (when === "stops" ? replica.stop() : scene.call("deposit").then(() => scene.sleep(5_000)));
    expect(reported).toEqual([expect.stringContaining('build "one"')]);
  },
);

test("a recorded digest stops a slow replay before its first commit, however far ahead it is", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, ledger(1));
  const second = await scene.serve(ledger(1));
  await scene.sleep(3_000);
  second.kill();
  // The statement moves behind more records than a replica buffers.
  const log = scene.node.log("a/m/commands");
  const { records } = await log.read();
  await log.delete();
  await log.create();
  const filler = JSON.stringify({ kind: "value", of: "", round: 0, from: "b/m", value: "x".repeat(900_000) });
  const texts = records.map((record) => record.text());
  for (const text of [...texts.slice(0, -1), ...Array(5).fill(filler), texts.at(-1)]) await log.append(text);
  const disk = newDisk();
  const slow = onDisk(disk, {
    fee: 1,
    apply: (command, context) => scene.sleep(800).then(() => ledger(1).apply.call(slow, command, context)),
  });
  expect((await errorOf(await scene.serve(slow))).message).toContain("lists other items");
  expect(disk).toEqual(newDisk());
});

test(
  "a store that is behind the snapshot is checked against it, set aside, and restored without a stop",
  reaching(["state machine: a replay is compared with a snapshot"], async () => {
    await using scene = await startLedgers();
    const disk = newDisk();
    await depositAndDie(scene, onDisk(disk));
    const { replica } = await scene.serve(ledger(1));
    await deposit(scene);
    await scene.sleep(3_000);
    await deposit(scene);
    // The command waits before the note that the replica appends as it stops.
    const stopped = replica.stop();
    const queued = scene.call("deposit");
    await stopped;
    const changed = () =>
      onDisk(disk, {
        apply(command, context) {
          return ledger(1).apply.call(
            Object.assign(this, { fee: Number(this.balance! >= 400) }),
            command,
            context,
          );
        },
      });
    const { reported } = await scene.serve(changed());
    await queued;
    expect(reported[0]).toMatch(/discards its state.*than the partition's snapshot has/);
    expect([disk.copies, await scene.call("balance"), reported.at(-1)])
      .toEqual([[200], 699, expect.stringContaining("saved in copy 1")]);
  }),
);

test.each(["warned of", "accepted"])(
  "a rollback sets its store aside after a replay that was %s, although the log is trimmed",
  async (how) => {
    await using scene = await startLedgers();
    const disk = newDisk();
    await depositAndDie(scene, onDisk(disk, { build: "one" }));
    if (how === "accepted") await acceptReplay(scene.node, "a/m", { version: 1 });
    const { replica } = await scene.serve(ledger(1, { build: "two", fee: 1 }));
    for (let snapshots = 0; snapshots < 2; snapshots++) await deposit(scene).then(() => replica.snapshot());
    await replica.stop();
    const full = onDisk(disk, { build: "one", saveStoreCopy: () => Promise.reject(new Error("disk full")) });
    expect((await failure(scene.serve(full))).message).toContain("`saveStoreCopy` has failed (disk full)");
    expect([full.restored, disk.balance]).toEqual([[], 200]);
    const { reported } = await scene.serve(onDisk(disk, { build: "one" }));
    expect([await scene.call("balance"), disk.copies, reported])
      .toEqual([594, [200], [expect.stringContaining("saved in copy 1")]]);
  },
);

test("a store that has disagreed is set aside even if the log is trimmed before its next start", async () => {
  await using scene = await startLedgers();
  const disk = newDisk();
  await depositAndDie(scene, onDisk(disk));
  const { replica } = await scene.serve(ledger(1, { fee: 1 }));
  await scene.call("balance");
  await errorOf(await scene.serve(onDisk(disk)));
  for (let snapshots = 0; snapshots < 2; snapshots++) await deposit(scene).then(() => replica.snapshot());
  await scene.serve(onDisk(disk));
  expect(disk.copies).toEqual([200]);
});

test.each([1, 2])("a store that has only fallen behind version %d is not set aside", async (version) => {
  await using scene = await startLedgers();
  const disk = newDisk();
  await depositAndDie(scene, withEffects(onDisk(disk, { build: "one" })));
  const next = { build: "two", earlierVersions: version === 2 ? [1] : [] };
  const { replica } = await scene.serve(withEffects(ledger(version, next)));
  for (let snapshots = 0; snapshots < 2; snapshots++) await deposit(scene).then(() => replica.snapshot());
  const returned = withEffects(onDisk(disk, next, version));
  const { reported } = await scene.serve(returned);
  expect([returned.restored, disk.copies, reported]).toEqual([[version], [], []]);
});

test.each([true, false])(
  "a wrong replay waits for a replica that writes a snapshot (it resumes commands: %p)",
  async (resumes) => {
    await using scene = await startLedgers();
    let listingMs = 0;
    const old = await scene.serve(ledger(1, {
      async snapshot({ resume }) {
        const items = [this.balance];
        if (resumes) resume();
        await scene.sleep(listingMs);
        return items;
      },
    }));
    await deposit(scene);
    listingMs = 8_000;
    const written = old.replica.snapshot();
    await scene.sleep(100);
    listingMs = 0;
    const changed = ledger(1, { fee: 1 });
    await scene.serve(changed, "a/m", { snapshotEvery: 1 });
    await written;
    await scene.sleep(10_000);
    expect([changed.balance, await snapshotHas(scene, 200), old.reported]).toEqual([200, true, []]);
  },
);

test("a wrong replay leaves no snapshot beside a running replica", async () => {
  await using scene = await startLedgers();
  const old = await scene.serve(ledger(1, {
    async snapshot({ resume }) {
      const items = [this.balance];
      resume();
      return await scene.sleep(500).then(() => items);
    },
  }));
  await deposit(scene);
  const changed = ledger(1, { fee: 1 });
  const { replica } = await scene.serve(changed);
  await scene.sleep(100);
  await replica.stop();
  expect([changed.balance, await snapshotHas(scene, 0), old.reported]).toEqual([198, true, []]);
});

test.each(["replayed", "followed"])(
  "the old replica stops under traffic, and its snapshot replaces what the new one has %s",
  (how) =>
    reaching(["state machine: a snapshot replaces an unchecked replay"], async () => {
      await using scene = await startLedgers();
      let listingMs = 0;
      const old = await scene.serve(ledger(1, {
        snapshot() {
          return scene.sleep(listingMs).then(() => [this.balance]);
        },
      }));
      await scene.call("balance");
      const serveChanged = () => scene.serve(ledger(1, { fee: 1 }));
      if (how === "followed") await serveChanged().then(() => scene.sleep(500));
      await deposit(scene);
      listingMs = 1_000;
      const stopped = old.replica.stop();
      if (how === "replayed") await serveChanged();
      await scene.call("deposit");
      await stopped;
      await scene.sleep(500);
      expect(await scene.call("balance")).toBe(299);
    })(),
);

test("a replica that is stopped while it restores that snapshot leaves one with its own commands", async () => {
  await using scene = await startLedgers();
  let listingMs = 0;
  const old = await scene.serve(ledger(1, {
    snapshot() {
      return scene.sleep(listingMs).then(() => [this.balance]);
    },
  }));
  await scene.call("balance");
  const slow = ledger(1, {
    restore: (items) => scene.sleep(500).then(() => ledger(1).restore.call(slow, items)),
  });
  const { replica } = await scene.serve(slow);
  await scene.sleep(3_000);
  await deposit(scene);
  listingMs = 500;
  await Promise.all([old.replica.stop(), scene.call("deposit")]);
  await until("it restores", () => replica.waiting);
  await replica.stop();
  expect(await snapshotHas(scene, 300)).toBe(true);
});

test("`snapshot()` during a replay does not wait behind a blocked exchange", async () => {
  await using scene = await startLedgers();
  await (await scene.serve(ledger(1), "b/m")).replica.stop();
  await depositAndDie(scene, ledger(1));
  scene.machine.call(["a/m", "b/m"], { say: "waits for ever" }).catch(() => {});
  await scene.sleep(100);
  const slow = ledger(1, {
    apply: (command, context) => scene.sleep(100).then(() => ledger(1).apply.call(slow, command, context)),
  });
  (await scene.serve(slow)).replica.snapshot().catch(() => {});
  await scene.sleep(2_000);
  expect(await snapshotHas(scene, 200)).toBe(true);
});

test("a replica repeats a request for a comparison that the log has lost", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, ledger(1));
  const { log } = scene.node;
  let isLost = false;
  const losing: typeof log = (name) => {
    const real = log.call(scene.node, name);
    if (name !== "a/m/commands") return real;
    const append = real.append.bind(real);
    real.append = async (value, options) => {
      if (isLost) return await append(value, options);
      isLost = true;
      const { next, position } = await real.info();
      return { ok: true, log: name, first: next, next: next + 1, position };
    };
    return real;
  };
  Object.assign(scene.node, { log: losing });
  let isTaken = false;
  (await scene.serve(ledger(1))).replica.snapshot().then(() => isTaken = true, () => {});
  await until("the snapshot is taken", () => isTaken);
  expect([isLost, await snapshotHas(scene, 200)]).toEqual([true, true]);
});

test("calls after `serve` get the new rules if no old replica runs, and earlier calls the old ones", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, ledger(1));
  const queued = scene.call("deposit");
  await scene.sleep(50);
  const slow = ledger(2, {
    earlierVersions: [1],
    apply: (command, context) => scene.sleep(100).then(() => ledger(2).apply.call(slow, command, context)),
  });
  const { kill } = await scene.serve(slow);
  await Promise.all([queued, scene.call("deposit"), scene.call("deposit")]);
  expect(await scene.call("balance")).toBe(498);
  kill();
  await scene.serve(ledger(2, { earlierVersions: [1] }));
  expect(await scene.call("balance")).toBe(498);
});

test("a new version with the old rules follows a running replica up to its switch, and restores once", async () => {
  await using scene = await startLedgers();
  await scene.serve(ledger(1));
  await deposit(scene);
  const slow = ledger(2, {
    earlierVersions: [1],
    apply: (command, context) => scene.sleep(100).then(() => ledger(2).apply.call(slow, command, context)),
  });
  await scene.serve(slow);
  await deposit(scene);
  await scene.sleep(2_000);
  expect([await scene.call("balance"), slow.restored]).toEqual([400, [1]]);
});

test("a wrong digest is reported once, and `digestEffects` that throws stops the replica until it is corrected", async () => {
  await using scene = await startLedgers();
  const { reported, kill } = await scene.serve(ledger(1, { digestEffects: () => "a;b" }));
  await deposit(scene);
  expect(reported).toEqual([expect.stringContaining("`digestEffects` must return")]);
  kill();
  const digestEffects = (): never => {
    throw new Error("no table");
  };
  expect((await errorOf(await scene.serve(ledger(1, { digestEffects })))).message).toContain(
    "`digestEffects` at offset 0",
  );
  await scene.serve(Object.assign(ledger(1), { digestEffects: [], build() {} }) as Ledger);
  expect(await scene.call("balance")).toBe(200);
});

test("a machine's own methods `effects` and `setAside` are not called", async () => {
  await using scene = await startLedgers();
  const calls: string[] = [];
  const own = { effects: () => void calls.push("effects"), setAside: () => void calls.push("setAside") };
  const disk = newDisk();
  await depositAndDie(scene, Object.assign(onDisk(disk), own));
  await acceptReplay(scene.node, "a/m", { version: 1 });
  const { replica } = await scene.serve(ledger(1));
  for (let snapshots = 0; snapshots < 2; snapshots++) await deposit(scene).then(() => replica.snapshot());
  await scene.serve(Object.assign(onDisk(disk), own));
  expect([calls, disk.copies]).toEqual([[], [200]]);
});

test("the results and the cursor of 0.5.0 open, with their effects and builds", async () => {
  await using scene = await startLedgers();
  for (const [name, { first, records }] of Object.entries(fixture.logs)) {
    await scene.node.log(name).create({ first });
    await scene.node.log(name).appendAll(
      records.map(({ type, text }) => ({ type, bytes: Buffer.from(text) })),
    );
  }
  const { generation, position } = await scene.node.log("a/m/commands").info();
  const cursor = JSON.stringify({ ...JSON.parse(fixture.store.cursor), generation, position });
  expect((await errorOf(await scene.serve(withEffects(ledger(1, { fee: 1 }))))).message).toContain(
    'build "two"',
  );
  const resumed = withEffects(onDisk({ ...fixture.store, cursor, copies: [] }));
  await scene.serve(resumed);
  expect([await scene.call("balance"), resumed.restored]).toEqual([400, []]);
});

test("a backup keeps the recorded effects", async () => {
  await using scene = await startLedgers();
  await depositAndDie(scene, withEffects(ledger(1)));
  await using restored = await startLedgers();
  const file = `${restored.cluster.directory("n1")}.backup`;
  writeFileSync(file, Buffer.concat(await Array.fromAsync(scene.node.admin.backup())));
  expect(await restored.cluster.carillon("n1", ["backup", "restore", file])).toMatchObject({ code: 0 });
  expect((await errorOf(await restored.serve(withEffects(ledger(1, { fee: 1 }))))).facts).toMatchObject({
    offset: 0,
  });
});

/** Which of the backups in a location a restore takes. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { Directory } from "../../../edge/backups/destinations/directory.ts";
import type { StoredBackup, StoredPart } from "../../../edge/backups/stored/catalog.ts";
import { choose, type Wanted } from "../../../edge/backups/stored/choice.ts";

const destination = new Directory("sin");
const elsewhere = { destination: new Directory("staging") };
const loss = { cause: "give-up", group: "sin", id: 1, atMs: 1 } as const;
const successor = { groups: [{ name: "sin", id: 2 }] };
const givenUp = { ...successor, losses: [loss] };
const sin = { groups: ["sin"], series: "a" };

/** `name`: the time, and the series. */
function backup(name: string, part: Partial<StoredPart> = {}, missing: string[] = []): StoredBackup {
  const [at, series] = name.split("-") as [string, string];
  const file = { file: "f", bytes: 1, keys: 1, logs: 0, encrypted: false, partial: false };
  const about = {
    cluster: "prod",
    part: "sin",
    parts: ["sin", ...missing],
    groups: [{ name: "sin", id: 1 }],
  };
  const parts = [{ format: 1 as const, destination, ...about, ...file, ...part }];
  return { name, atMs: Number(at), series, parts, missing, isComplete: missing.length === 0, isKept: false };
}

function unreadable(name: string): StoredBackup {
  return { ...backup(name, {}, ["sin"]), parts: [], failure: new CarillonError("config", "Cannot read") };
}

const first = backup("1-a");
const emptied = backup("2-a", { ...givenUp, keys: 0 });
const restored = { ...loss, isRestored: true } as const;
const lostAgain: Wanted = { ...sin, loss: "now", losses: [restored] };
const twice = [restored, { ...loss, id: 2 }];

test("a restore does not choose a backup that lacks the data of an earlier one", () => {
  for (const later of [backup("2-a", givenUp), backup("2-a", { keys: 0 })]) {
    expect(() => choose([first, later], { refusesGaps: true }, "here")).toThrow(
      /--backup 1-a.*--backup 2-a$/,
    );
  }
  const accepted = backup("2-a", { ...successor, losses: [restored] });
  expect(choose([first, accepted], { refusesGaps: true }, "here").backup).toBe(accepted);
});

test.each<[string, StoredBackup[], Wanted, string]>([
  ["another cluster's backup", [first, backup("2-manual", { cluster: "staging" })], {}, "1-a"],
  ["its own manual backup", [first, backup("2-manual", { ...elsewhere, series: "a" })], {}, "2-manual"],
  ["an old manual backup of 0.2.0", [backup("0-manual"), first], {}, "1-a"],
  ["an empty successor", [first, backup("2-b", { keys: 0 })], { targetSeries: "b" }, "1-a"],
  [
    "two restores",
    [first, backup("2-b", { restoredFrom: "1-a" }), backup("3-c", { restoredFrom: "2-b" })],
    {},
    "3-c",
  ],
  ["an unreadable old backup", [unreadable("0-a"), first], {}, "1-a"],
  ["a give-up", [first, backup("2-a"), backup("3-a", givenUp)], sin, "2-a"],
  ["a give-up under 0.2.0", [first, backup("2-a", { ...successor, keys: 0 })], sin, "1-a"],
  [
    "a restored give-up",
    [first, backup("2-a", givenUp)],
    { ...sin, losses: [{ ...loss, isRestored: true }] },
    "2-a",
  ],
  ["a second loss of the region", [first, backup("2-a", givenUp)], { ...sin, loss: "now" }, "2-a"],
  ["a second give-up, and no backup since", [first, backup("2-a", givenUp)], {
    ...sin,
    losses: [loss, { ...loss, id: 2 }],
  }, "2-a"],
  ["a second loss just after a late restore", [first, emptied], lostAgain, "1-a"],
  [
    "a second give-up just after a late restore",
    [first, emptied, backup("3-a", { groups: [{ name: "sin", id: 3 }], losses: twice })],
    { ...sin, losses: twice },
    "1-a",
  ],
  [
    "a backup between a restore and a second loss",
    [first, backup("2-a", { ...successor, losses: [restored], keys: 0 })],
    lostAgain,
    "2-a",
  ],
  ["only the region's part", [first, backup("2-a", {}, ["fra"])], sin, "2-a"],
  ["no backup since a restore", [first, backup("2-a")], { ...sin, series: "b", restoredFrom: "1-a" }, "1-a"],
])("with %s, the manifests decide", (_, backups, wanted, name) => {
  expect(choose(backups, { cluster: "prod", ...wanted }, "here").backup.name).toBe(name);
});

test.each<[string, StoredBackup[], Wanted]>([
  ["only another cluster's backups", [backup("1-a", { cluster: "staging" })], {}],
  ["a manual backup of a namesake", [first, backup("2-manual", elsewhere)], {}],
  ["one in the same folder", [first, backup("2-manual")], {}],
  ["manual backups in two folders", [backup("1-manual"), backup("2-manual", elsewhere)], {}],
  ["a copy that ran beside its source", [first, backup("2-b", { restoredFrom: "1-a" }), backup("3-a")], {}],
  ["a namesake that still runs", [backup("0-b", { keys: 0 }), first], { targetSeries: "b" }],
  ["a group of a namesake", [backup("1-b")], sin],
  ["new data after a give-up under 0.2.0", [first, backup("2-a", successor)], sin],
  ["writes before a late restore, and a second loss", [first, backup("2-a", givenUp)], lostAgain],
  ["an unreadable newest backup", [first, unreadable("2-a")], {}],
])("with %s, the user must choose", (_, backups, wanted) => {
  expect(() => choose(backups, { cluster: "prod", ...wanted }, "here")).toThrow("--backup");
});

test("a whole backup from after a give-up names the one with the group's data", () => {
  expect(choose([first, backup("2-a", givenUp)], {}, "here")).toMatchObject({
    backup: { name: "2-a" },
    warnings: [expect.stringContaining("--group sin --backup 1-a")],
  });
});

test("a shard that was removed and created again is not taken for one that was given up", () => {
  const shard = (id: number) => ({ groups: [{ name: "sin.2", id }] });
  expect(choose([backup("1-a", shard(2)), backup("2-a", shard(3))], {}, "here").warnings).toEqual([]);
  const losses = [{ ...loss, group: "sin.2", id: 2 }];
  expect(choose([backup("1-a", shard(2)), backup("2-a", { ...shard(3), losses })], {}, "here").warnings)
    .toHaveLength(1);
});

test("if old machines have returned and made backups, the question tells their cluster from its successor", () => {
  expect(() => choose([backup("2-b", { restoredFrom: "1-a" }), backup("3-a")], {}, "here"))
    .toThrow("2-b (keys: 1; its cluster was restored from 1-a) and 3-a (keys: 1)");
});

test("the choice of an empty backup warns, and names the last one with data", () => {
  const empty = ["2-a", "3-a"].map((name) => backup(name, { keys: 0 }));
  expect(choose([first, ...empty], {}, "here").warnings).toEqual([
    expect.stringMatching(/3-a has no .* --backup 1-a$/),
  ]);
  expect(choose(empty, {}, "here").warnings).toEqual([expect.stringMatching(/no keys or logs to restore$/)]);
});

test("a test cluster takes the backups of the only cluster there is, with a warning", () => {
  const wanted = { cluster: "test", mayBeCopy: true };
  expect(choose([first], wanted, "here").warnings).toEqual([
    'This is a backup of cluster "prod", not of "test"',
  ]);
  expect(() => choose([first, backup("2-b", { cluster: "staging" })], wanted, "here")).toThrow("--backup");
});

/** The stored format of the `diverged` file. The fixture was written by the first build with format 1; never regenerate it. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { runtime } from "#runtime";
import { Quarantine } from "../../../../edge/storage/integrity/quarantine.ts";
import type { Replica } from "../../../../services/replica/replica.ts";
import { FaultyDisk } from "../../../harness/faulty_disk.ts";

const fixture = new Uint8Array(readFileSync(new URL("../../../data/diverged_1.bin", import.meta.url)));

async function openWith(bytes: Uint8Array, home?: number) {
  const disk = new FaultyDisk();
  await disk.replace("diverged", bytes);
  const calls: string[] = [];
  const replicas = ["main", "other"].map((name) =>
    ({
      name,
      home,
      withhold() {
        calls.push(`withhold ${name}`);
        return () => {};
      },
      suspend: () => void calls.push(`suspend ${name}`),
    }) as unknown as Replica
  );
  const notices: string[] = [];
  const log = (message: string): void => void notices.push(message);
  const quarantine = new Quarantine({ disk, crc32: runtime.crc32, replicas, log });
  await quarantine.open();
  return { disk, replicas, calls, notices, divergences: replicas.map((replica) => quarantine.of(replica)) };
}

test("a stored file of format 1 quarantines its replica, and is written back unchanged", async () => {
  const { disk, calls, notices, divergences } = await openWith(fixture);
  expect(divergences).toMatchObject([
    { position: { major: 31_000_000_000_000, group: 1, minor: 0 }, sources: [1, 2] },
    null,
  ]);
  expect([calls, notices]).toEqual([["withhold main", "suspend main"], []]);
  expect(await disk.read("diverged", 0, await disk.size("diverged"))).toEqual(fixture);
});

test("a damaged file is reported and deleted", async () => {
  const { disk, calls, notices } = await openWith(fixture.map((byte, at) => at === 30 ? byte ^ 1 : byte));
  expect([calls, await disk.list()]).toEqual([[], []]);
  expect(notices).toEqual([
    'Cannot read the file "diverged"; the next state check will detect any divergence again',
  ]);
});

test("a later group with the same name is not quarantined", async () => {
  const { disk } = await openWith(fixture, 1);
  const saved = await disk.read("diverged", 0, await disk.size("diverged"));
  expect((await openWith(saved, 1)).calls).toEqual(["withhold main", "suspend main"]);
  const later = await openWith(saved, 2);
  expect([later.calls, await later.disk.list()]).toEqual([[], []]);
});

test("a suspicion from before the file is read is added to what it has", async () => {
  const { disk, replicas } = await openWith(fixture);
  const quarantineOf = () => new Quarantine({ disk, crc32: runtime.crc32, replicas, log: () => {} });
  const [first, second] = [quarantineOf(), quarantineOf()];
  first.setSuspected(replicas[1]!, true);
  await first.open();
  await second.open();
  expect(replicas.map((one) => [second.of(one) !== null, second.isSuspected(one)]))
    .toEqual([[true, false], [false, true]]);
});

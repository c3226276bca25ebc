/** The record of lost history in a KV machine, and its stored forms. */
import { expect, test } from "bun:test";
import { type Position, start } from "../../core/position.ts";
import type { Topology } from "../../core/topology.ts";
import { readDocument } from "../../edge/cluster/document/document.ts";
import { givenUp, recordedLosses } from "../../edge/cluster/recovery/losses.ts";
import { headerBytes } from "../../services/machines/command.ts";
import { lossGap } from "../../services/machines/kv/etcd_layout.ts";
import { encodeAnnounce, type Loss } from "../../services/machines/kv/losses.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { Assembler } from "../../services/machines/restore.ts";
import { Chunker } from "../../services/machines/snapshot.ts";
import { DataFiles } from "../../services/machines/store/data_files.ts";
import { Reader } from "../../services/memory/bytes.ts";
import fixture from "../data/losses_1.json" with { type: "json" };
import lostGroups from "../data/lost_groups_1.json" with { type: "json" };
import stored from "../data/lost_groups_2.json" with { type: "json" };

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const loss: Loss = { cause: "recovery", epoch: 2, since: at(10), until: start, revision: 7 };

function apply(machine: KvMachine, major: number, bytes: Uint8Array): string {
  return machine.apply(at(major), new Reader().reset(bytes, headerBytes), true)!.kind;
}

test("the stored command and checkpoint section keep their meaning", () => {
  const [replayed, restored] = [new KvMachine(), new KvMachine()];
  apply(replayed, 20, Buffer.from(fixture.command, "hex"));
  expect(Buffer.from(new Chunker(replayed.snapshot()).next(1_000)!).toString("hex")).toBe(fixture.section);
  const loader = restored.restore(at(20), new DataFiles());
  new Assembler(loader).add(Buffer.from(fixture.section, "hex"));
  loader.finish();
  expect(restored.losses.all).toEqual([{ ...loss, until: at(20) }]);
  expect([10, 11, 19, 20].map((major) => restored.retains(at(major)))).toEqual([true, false, false, true]);
});

test("a repeated or truncated announcement changes nothing", () => {
  const machine = new KvMachine();
  machine.revisions.begin(at(1), 1);
  apply(machine, 20, encodeAnnounce(loss));
  expect(machine.revisions.counter!.revision).toBe(1 + lossGap);
  const digest = machine.digest();
  apply(machine, 30, encodeAnnounce(loss));
  expect(apply(machine, 40, encodeAnnounce({ ...loss, epoch: 3 }).slice(0, -1))).toBe("bad-request");
  expect(machine.digest()).toBe(digest);
});

test("the jump does not overtake a parked command, and stays due", () => {
  const machine = new KvMachine();
  machine.revisions.begin(at(1), 1);
  machine.revisions.isHeld = () => true;
  apply(machine, 20, encodeAnnounce(loss));
  expect([machine.revisions.counter!.revision, machine.losses.all[0]!.revision]).toEqual([1, 1 + lossGap]);
});

test("the record is bounded, and still covers every loss", () => {
  const machine = new KvMachine();
  const epochs = Array.from({ length: 100 }, (_, index) => index + 1);
  for (const epoch of epochs) {
    apply(machine, 10 * epoch + 5, encodeAnnounce({ ...loss, epoch, since: at(10 * epoch) }));
  }
  expect(machine.losses.all).toHaveLength(64);
  expect(epochs.filter((epoch) => machine.retains(at(10 * epoch + 1)))).toEqual([]);
});

test("a configuration of an earlier release shows which group was given up", () => {
  const topology = lostGroups as unknown as Topology;
  expect(topology.groups.flatMap((group) => recordedLosses(topology, group))).toEqual([givenUp]);
});

test("stored configurations keep their record of a recovery and a give-up", () => {
  const [recovered, replaced] = [readDocument(stored.recovered)!, readDocument(stored.givenUp)!];
  expect(recordedLosses(recovered, recovered.groups[0]!)).toEqual([{ cause: "recovery", epoch: 1 }]);
  // The id identifies the successor, whatever its name.
  const renamed = { ...replaced.groups[0]!, name: "other" };
  expect(recordedLosses({ ...replaced, groups: [renamed] }, renamed)).toEqual([givenUp]);
  const [machine, { until }] = [new KvMachine(), stored.givenUp.lostGroups[0]!];
  machine.losses.succeed(replaced.lostGroups![0]);
  expect([until - 1, until].map((major) => machine.retains(at(major)))).toEqual([false, true]);
});

/** What a replica remembers of the ranges that have left it. */
import { expect, test } from "bun:test";
import { parseTopology, type Topology } from "../../../../core/topology.ts";
import { Backlog } from "../../../../edge/storage/checkpoints/backlog.ts";
import { headerBytes } from "../../../../services/machines/command.ts";
import { encodeDelete, encodePut } from "../../../../services/machines/kv/command.ts";
import { KvMachine } from "../../../../services/machines/kv/machine.ts";
import {
  encodeAdoptPage,
  encodeConcurrentStep,
  encodeStep,
  opHandOver,
  opOpen,
  opOwn,
} from "../../../../services/machines/kv/moves.ts";
import { Reader } from "../../../../services/memory/bytes.ts";
import { isExhaustive } from "../../../harness/exhaustive.ts";

const tenants = Array.from({ length: isExhaustive ? 50_000 : 5_000 }, (_, at) => String(at).padStart(5, "0"))
  .map((name) => ({ from: `t/${name}/`, to: `t/${name}0` }));

/** The group `near` is in the region of `home`. */
function topologyWith(owner: "near" | "far"): Topology {
  return parseTopology({
    nodes: [{ name: "a", region: "eu" }, { name: "b", region: "us" }],
    groups: Object.entries({ home: "a", near: "a", far: "b" }).map(([name, node]) => ({
      name,
      acceptors: [node],
      learners: [node],
      keys: name === owner ? tenants : name === "home" ? [{ from: "", to: "t/" }] : [],
    })),
  });
}

function finished<Result>(steps: Generator<void, Result>): Result {
  for (let step = steps.next();; step = steps.next()) if (step.done) return step.value;
}

test("a backlog has one entry for each range that has had keys and is not erased, however often it has moved", () => {
  const [topology, machine] = [topologyWith("near"), new KvMachine()];
  let major = 0;
  const apply = (command: Uint8Array) =>
    machine.apply({ major: ++major, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), false);
  const emptied = tenants.filter((_, at) => at % 2 === 0);
  for (const { from } of emptied) {
    apply(encodePut(from, "", new Uint8Array(100), "always"));
    apply(encodeDelete(from, "always"));
  }
  const backlog = new Backlog(topology, 1, machine);
  for (const range of [...tenants, ...tenants]) backlog.add({ ...range, cause: "moved empty" });
  expect(finished(backlog.take()).pending).toEqual([]);
  expect(backlog.stored().ranges).toEqual(emptied.map(({ from, to }) => [from, to, "moved"]));

  Object.assign(topology, topologyWith("far"));
  const taken = finished(backlog.take());
  expect(taken.inHistory).toHaveLength(emptied.length);
  const { bytes } = machine.history.stats();
  finished(machine.history.erase(taken.inHistory));
  expect(bytes - machine.history.stats().bytes).toBeGreaterThan(100 * emptied.length);
  backlog.release(taken, true);
  machine.history.shed(Infinity);
  expect(backlog.isEmpty).toBe(true);
  expect(machine.history.stored.changes.erased.write()!.length).toBeLessThan(200);
});

test("a range that arrived empty is erased if its move has copied an entry and then its deletion", () => {
  const machine = new KvMachine();
  const [arrival, departure] = [1, 2].map((number) => ({ ...tenants[0]!, number, attempt: 1 }));
  const copies = [{ type: "", bytes: new Uint8Array(100) }, null].map((content, at) => ({
    key: arrival!.from,
    version: { major: 1 + at, group: 2, minor: 0 },
    content,
    deadline: null,
  }));
  [
    encodeConcurrentStep(opOpen, arrival!, 0, 2),
    encodeAdoptPage(arrival!, copies),
    encodeStep(opOwn, arrival!),
    encodeConcurrentStep(opHandOver, departure!, 0, 1),
  ].forEach((command, at) =>
    machine.apply({ major: 10 + at, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), false)
  );
  const backlog = new Backlog(topologyWith("far"), 1, machine);
  for (const range of machine.history.remains) backlog.add(range);
  expect(finished(backlog.take()).pending).toMatchObject([tenants[0]!]);
});

test("a purge waits for the move that was in progress, and for no later one", () => {
  const machine = new KvMachine();
  let major = 0;
  const apply = (command: Uint8Array) =>
    machine.apply({ major: ++major, group: 1, minor: 0 }, new Reader().reset(command, headerBytes), false);
  const backlog = new Backlog(topologyWith("near"), 1, machine);
  const erase = () => {
    const taken = finished(backlog.take());
    backlog.release(taken, true);
    return [taken.pending.map(({ from }) => from), backlog.heldBy];
  };
  const arrival = { ...tenants[0]!, number: 1, attempt: 1 };
  apply(encodeConcurrentStep(opOpen, arrival, 0, 2));
  backlog.add({ from: "t/", to: "t0", cause: "purged" });
  expect([erase(), erase()]).toEqual([[["t/"], "moves"], [[], "moves"]]);
  backlog.add({ ...arrival, cause: "purged" });
  expect([backlog.hasCopies, erase()]).toEqual([true, [[arrival.from], "moves"]]);

  apply(encodeStep(opOwn, arrival));
  apply(encodePut(arrival.from, "", new Uint8Array(100), "always"));
  apply(encodeConcurrentStep(opHandOver, { ...arrival, number: 2 }, 0, 1));
  expect([erase(), backlog.isEmpty]).toEqual([[[arrival.from], null], true]);
});

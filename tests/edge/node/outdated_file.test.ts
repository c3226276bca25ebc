/** A node that has missed an edit of the key ranges, or has begun empty, must not route keys by its own file. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { reasonOf } from "../../../core/reasons.ts";
import { logFences } from "../../../edge/cluster/store/fences.ts";
import { layoutKey } from "../../../edge/cluster/store/shared_layout.ts";
import { EditedFile } from "../../../edge/node/key_ranges/edited_file.ts";
import { orderAt } from "../../../services/call/ordering/order_at.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import { encodeStep, Moves, opFence } from "../../../services/machines/kv/moves.ts";
import { wipe } from "../../harness/cluster.ts";
import { onMark, reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { type File, Site, splitAt, whole } from "./edit_kit.ts";

const key = "user/ada";
const patient = { timeoutMs: 10_000 };

const fixture = (name: string): string =>
  readFileSync(new URL(`../../data/${name}`, import.meta.url), "utf8").trim();

/** What each way to read or write the key says at the node. All calls begin before it has heard from a peer. */
async function answersAt({ cluster }: Site, name: string): Promise<string[]> {
  const node = cluster.node(name);
  const [{ kv }, range, options] = [node, { prefix: "user/" }, { timeoutMs: 3_000 }];
  const firstEvent = async (): Promise<string> => {
    const stop = new AbortController();
    void cluster.sleep(options.timeoutMs).then(() => stop.abort());
    for await (const { kind } of kv.watch(range, { signal: stop.signal })) return kind;
    throw new Error("The watch has ended");
  };
  const results = await Promise.allSettled([
    kv.get(key, options).then((entry) => `get: ${entry?.text()}`),
    kv.scan({ ...range, ...options }).then(({ entries }) => `scan: ${entries.length}`),
    kv.count({ ...range, ...options }).then(({ count }) => `count: ${count}`),
    firstEvent().then((kind) => `watch: ${kind}`),
    kv.insert(key, "another", options).then(({ ok }) => `insert: ${ok}`),
    node.txn().check(key, null).put(key, "another").put("z", "1").commit(options)
      .then(({ ok }) => `txn: ${ok}`),
  ]);
  return results.flatMap((result) => result.status === "fulfilled" ? result.value : []);
}

const rightAnswers = ["get: Ada", "scan: 1", "count: 1", "watch: put", "insert: false", "txn: false"];

async function expectNoWrongAnswer(site: Site, node: string): Promise<void> {
  expect((await answersAt(site, node)).filter((answer) => !rightAnswers.includes(answer))).toEqual([]);
}

const edits: [string, File][] = [["a boundary", splitAt("x")], ["a new group", whole]];

slow.test.each(edits)("a node that was down during an edit denies no key: %s", async (_, before) => {
  await using site = await Site.start(3, before);
  site.cluster.kill("n3");
  // A new group begins only with all its acceptors.
  const after = splitAt("m", {}, before === whole ? { acceptors: ["n1", "n2"] } : {});
  await site.edit(after, ["n1", "n2"]);
  await site.cluster.node("n1").kv.put(key, "Ada", patient);
  await site.edit(before, ["n3"]);
  await expectNoWrongAnswer(site, "n3");
  await site.cluster.sleep(2_000);
  await site.edit(after, ["n3"]);
  await site.cluster.ready();
  expect(await answersAt(site, "n3")).toEqual(rightAnswers);
});

slow.test("a write that a node has proposed while it was cut off is refused after an edit", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const { cluster } = site;
  const heal = cluster.isolate(["n3"]);
  const writing = cluster.node("n3").kv.put("user/bob", "Bob", patient).then(() => "written", () => "failed");
  await site.edit(splitAt("m"), ["n1", "n2"]);
  await cluster.node("n1").kv.put(key, "Ada", patient);
  heal();
  await cluster.sleep(1_000);
  await expectNoWrongAnswer(site, "n3");
  expect(await writing).toBe("failed");
  expect(cluster.at("n1").movingMachines.kvs.get(1)!.machine.versionOf("user/bob")).toBeNull();
});

slow.test("a holder of a read lease that has missed an edit denies no key", async () => {
  const file = (prefixes: string[]): File => ({
    nodes: [1, 2, 3, 4].map((id) => ({ name: `n${id}`, region: id < 4 ? "fra" : "iad" })),
    regions: [{ name: "fra", localReads: "home" }, { name: "iad", prefixes }],
  });
  await using site = await Site.start(4, file(["iad/"]));
  const { cluster } = site;
  await cluster.sleep(2_000);
  expect(await cluster.time(() => cluster.node("n3").kv.get(key))).toBeLessThan(1);
  const heal = cluster.isolate(["n3"]);
  await site.edit(file(["iad/", "user/"]), ["n1", "n2", "n4"]);
  await cluster.node("n4").kv.put(key, "Ada", patient);
  expect(await site.read("n3", key)).toBe("unavailable");
  heal();
  await cluster.sleep(500);
  await expectNoWrongAnswer(site, "n3");
});

slow.test("keys return to a group by an edit, and by a move", async () => {
  await using site = await Site.start(3, splitAt("x"));
  const { cluster } = site;
  for (const bound of ["m", "x", "m"]) {
    await site.edit(splitAt(bound));
    await cluster.node("n1").kv.put(key, "Ada", patient);
    await cluster.node("n1").kv.delete(key);
  }
  await cluster.node("n1").kv.put(key, "Ada");
  await cluster.sleep(1_000);
  expect((await cluster.at("n1").cluster!.get(layoutKey))?.text()).toBe(fixture("file_layout_1_fences"));
  const move = await cluster.carillon("n1", ["keys", "move", "main", "--from", "u", "--before", "v"]);
  expect([move.code, await site.ownerOf(key)]).toEqual([0, "main"]);
  await cluster.node("n2").kv.delete(key);
  const bytes = encodeStep(opFence, { from: "m", to: "x", number: 3, attempt: 0 });
  await orderAt(cluster.at("n1").context, { service: kvService, group: 1, bytes, what: "fence late" }, true);
  await cluster.node("n2").kv.put(key, "Ada");
  expect(await answersAt(site, "n3")).toEqual(rightAnswers);
  expect((await cluster.node("n1").admin.check()).findings).toEqual([]);
});

test("a group stores the number of its last fence, and ignores earlier ones", () => {
  const [moves, restored] = [new Moves(), new Moves()];
  const edit = { from: "m", to: "x", number: 2, attempt: 0 };
  moves.setFence(edit, true);
  expect(new TextDecoder().decode(moves.write())).toBe(fixture("moves_fenced"));
  restored.restore(moves.write());
  expect([1, 2].map((number) => restored.isEditOver({ ...edit, number }))).toEqual([true, false]);
});

slow.test(
  "an edit does not take effect if a key is written between its check and its fence",
  reaching(["edited file: a key was written before the fence"], async () => {
    await using site = await Site.start(3, splitAt("x"));
    const { cluster } = site;
    const bytes = (): Uint8Array => encodePut(key, "text/plain", new TextEncoder().encode("Ada"), "always");
    const stop = onMark((name) => {
      if (name !== "edited file: recorded, but not fenced") return;
      stop();
      // As a command that was delayed on its way from a node with the previous file.
      for (const node of cluster.names) {
        const put = { service: kvService, group: 1, bytes: bytes(), what: "put late" };
        orderAt(cluster.at(node).context, put, true).catch(() => {});
      }
    });
    await site.edit(splitAt("m"));
    await cluster.sleep(5_000);
    for (const node of cluster.names) expect(await site.read(node, key)).toBe("unavailable");
    await site.edit(splitAt("x"));
    await cluster.ready();
    await cluster.sleep(1_000);
    expect(await answersAt(site, "n1")).toEqual(rightAnswers);
  }),
);

slow.test(
  "an empty node with other ranges than the cluster denies no key",
  reaching(["empty node: its file differs from the accepted ranges"], async () => {
    await using site = await Site.start(3, splitAt("x"));
    await site.cluster.node("n1").kv.put(key, "Ada");
    await site.edit(splitAt("m"), ["n3"], wipe);
    await expectNoWrongAnswer(site, "n3");
    expect(reasonOf(await site.refusalOf("n3"))?.kind).toBe("edited-file");
  }),
);

slow.test("a range does not return to a group while its owner cannot give it up", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.edit(splitAt("m"));
  await site.cluster.node("n1").kv.put(key, "Ada", patient);
  const range = [{ from: "m", to: "x" }];
  const undoing = [
    { group: 1, number: 2, away: [], back: range, isPending: true },
    { group: 2, number: 1, away: range, back: [], isPending: true },
  ];
  const { context, movingMachines } = site.cluster.at("n1");
  expect(await logFences(context, undoing, {})).toBe(false);
  expect(movingMachines.kvs.get(1)!.machine.moves.hasLeft(key)).toBe(true);
});

slow.test("a new node with other ranges than the cluster denies no key after a restart either", async () => {
  const acceptors = { acceptors: ["n1", "n2", "n3"] };
  const file = (bound: string): File => splitAt(bound, acceptors, acceptors);
  await using site = await Site.start(4, file("x"));
  // As if it had never started.
  site.cluster.kill("n4");
  await site.cluster.at("n1").cluster!.delete("journals/4");
  await site.edit(file("m"), ["n4"], wipe);
  await site.cluster.sleep(3_000);
  expect(site.cluster.node("n4").components.node.standing).toBe("trusted");
  await site.cluster.node("n1").kv.put(key, "Ada");
  await site.edit(file("m"), ["n4"]);
  await expectNoWrongAnswer(site, "n4");
});

slow.test("a new node that stops before it has compared its ranges compares them at its next start", async () => {
  const acceptors = { acceptors: ["n1", "n2", "n3"] };
  const file = (bound: string): File => splitAt(bound, acceptors, acceptors);
  await using site = await Site.start(4, file("x"));
  site.cluster.kill("n4");
  await site.cluster.at("n1").cluster!.delete("journals/4");
  await site.cluster.node("n1").kv.put(key, "Ada");
  {
    using _ = spyOn(EditedFile.prototype, "start").mockImplementation(() => {});
    await site.edit(file("m"), ["n4"], wipe);
    await site.cluster.sleep(3_000);
  }
  expect(site.cluster.node("n4").components.node.standing).toBe("trusted");
  await site.edit(file("m"), ["n4"]);
  await expectNoWrongAnswer(site, "n4");
});

slow.test("an empty node follows the stored configuration from its first call", async () => {
  await using site = await Site.start(3, splitAt("x"));
  await site.cluster.node("n1").kv.put(key, "Ada");
  await site.cluster.carillon("n1", ["keys", "move", "second", "--from", "a", "--before", "b"]);
  await site.edit(splitAt("m"), ["n3"], wipe);
  expect(await answersAt(site, "n3")).toEqual(rightAnswers);
});

slow.test.each([["the file", false], ["a stored configuration", true]])(
  "an empty node serves without the configuration group if a peer has the same routes: %s",
  async (_, isStored) => {
    const home = { acceptors: ["n6"], learners: ["n6", "n7"] };
    const file = (bound: string): File => ({
      groups: [{ name: "main", keys: [{ to: "a" }], acceptors: ["n1", "n2", "n3", "n4", "n5"] }, {
        name: "second",
        keys: [{ from: "a", to: bound }],
        ...home,
      }, { name: "third", keys: [{ from: bound }], ...home }],
    });
    await using site = await Site.start(7, file("x"));
    const { cluster } = site;
    expect(cluster.topology.meta!.acceptors.filter((node) => node > 5)).toEqual([]);
    if (isStored) await cluster.carillon("n1", ["keys", "move", "third", "--from", "a", "--before", "b"]);
    await cluster.node("n6").kv.put(key, "Ada");
    cluster.kill("n1", "n2", "n3", "n4", "n5");
    await cluster.sleep(2_000);
    await site.edit(file("m"), ["n7"], wipe);
    expect(await answersAt(site, "n7")).toEqual(isStored ? rightAnswers : []);
    if (!isStored) {
      await expect(cluster.node("n7").kv.get(key, { timeoutMs: 200 })).rejects.toThrow(
        "to confirm its key ranges",
      );
    }
    await site.edit(file("x"), ["n7"], wipe);
    expect(await answersAt(site, "n7")).toEqual(rightAnswers);
  },
);

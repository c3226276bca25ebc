/** What 0.6.0 stores about erased partitions, and about the purges that a node has erased. */
import { expect, test } from "bun:test";
import { crc32 } from "node:zlib";
import { Receipts, receiptsMax } from "../../edge/cluster/erase/receipts.ts";
import { ErasureLedger, type LedgerOptions } from "../../edge/storage/checkpoints/erasure/ledger.ts";
import { open } from "../../mod.ts";
import { erasedPartitionsPrefix } from "../../services/erasure/hashed_keys.ts";

const range = { from: "t/1/", to: "t/10" };
const inherited = await Bun.file(new URL("../data/erasure_inherited_1", import.meta.url)).text();

/** A node that has the log of group 2, and no replica. */
async function ledgerOf(text: string): Promise<{ ledger: ErasureLedger; saved: string[] }> {
  const [bytes, saved] = [new TextEncoder().encode(text), [] as string[]];
  const disk = {
    list: () => ["erasure"],
    size: () => bytes.length,
    read: () => bytes,
    replace: (_: string, written: Uint8Array) => saved.push(new TextDecoder().decode(written)),
  };
  const options = {
    node: { disk, view: () => ({ groups: [{ group: 2, last: 7 }] }), takeDepartures: () => [] },
    topology: { groups: [], nodes: [] },
    machines: { kvs: new Map(), logMoves: new Map() },
    tracked: [],
    crc32,
  };
  const ledger = new ErasureLedger(options as unknown as LedgerOptions, () => {});
  await ledger.open();
  return { ledger, saved };
}

test("the keys of an erased partition and of its prefix", async () => {
  await using db = await open();
  await new Receipts(db.kv, receiptsMax, erasedPartitionsPrefix).add(["t/1/bank/commands", "t/1/"], {});
  expect((await db.kv.scan({ prefix: "" })).entries.map(({ key }) => key)).toEqual([
    "erased-partitions/7924ba824cc3587055f9c02edf952296",
    "erased-partitions/a8eab1c75d965b5dd9fcddf833e9c66a",
  ]);
});

test("the file `erasure` says which purges a node without any replica has erased", async () => {
  const { ledger, saved } = await ledgerOf(inherited);
  const other = { from: "t/2/", to: "t/20" };
  expect([900, 901].map((major) => ledger.inherited.mayHave(2, major, other))).toEqual([false, true]);
  expect(["05", "06"].map((receipt) => ledger.inherited.mayHave(2, 800, { ...range, receipt })))
    .toEqual([false, true]);
  await ledger.save(() => ({ isDue: false, isForced: false }));
  expect(saved).toEqual([inherited]);
});

test("an inherited range counts until an erasure has covered the log of its group", async () => {
  const { ledger } = await ledgerOf(inherited);
  ledger.erasing()();
  expect(ledger.inherited.mayHave(2, 900, range)).toBe(true);
  ledger.inherited.erasing([[2, 900]])([2]);
  expect(ledger.inherited.mayHave(2, 900, range)).toBe(false);
});

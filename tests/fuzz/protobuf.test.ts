/** The protobuf codec: known encodings, round trips, limits, and corrupted input. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import * as pb from "../../edge/protocols/facades/protobuf.ts";
import { mutate } from "./mutate.ts";
import { Random } from "./random.ts";

const scalars = {
  count: [1, pb.integer],
  text: [2, pb.string],
  data: [3, pb.bytes],
  list: [4, pb.repeated(pb.integer)],
  flag: [5, pb.bool],
  signed: [6, pb.int64],
  unsigned: [7, pb.uint64],
  choice: [64, pb.optional(pb.integer)],
} as const;
const Leaf = pb.message(scalars);
interface Tree extends pb.Decoded<typeof Leaf> {
  readonly first: Tree | undefined;
  readonly children: readonly Tree[];
}
const Tree: pb.Type<Tree> = pb.message({
  ...scalars,
  first: [8, pb.optional(pb.deferred(() => Tree))],
  children: [9, pb.repeated(pb.deferred(() => Tree))],
});

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
const decoded = (text: string, itemsMax?: number): Tree =>
  pb.decode(Tree, Buffer.from(text, "hex"), itemsMax);

function randomTree(random: Random, depth = 0): Tree {
  const big = (): bigint => (BigInt(random.u32()) << 32n | BigInt(random.u32())) >> BigInt(random.below(65));
  const integer = (): number => random.chance(0.7) ? random.number(53) : -1 - random.number(52);
  return {
    count: integer(),
    text: random.pick(["", "a", "\ufeffé😀"]),
    data: random.bytes(random.pick([0, 1, 127, 128])),
    list: Array.from({ length: random.below(3) }, integer),
    flag: random.chance(0.5),
    signed: BigInt.asIntN(64, random.chance(0.5) ? big() : -big()),
    unsigned: big(),
    choice: random.pick([undefined, 0, 7]),
    first: random.chance(0.3) ? randomTree(random, depth + 1) : undefined,
    children: Array.from({ length: depth > 1 ? 0 : random.below(3) }, () => randomTree(random, depth + 1)),
  };
}

test("messages have the encoding of the specification", () => {
  const cases: [pb.Encodable<Tree>, string][] = [
    [{ count: 0, text: "", flag: false, signed: 0n, list: [] }, ""],
    [{ count: 150 }, "089601"],
    [{ count: -2 }, "08feffffffffffffffff01"],
    [{ text: "testing" }, "120774657374696e67"],
    [{ signed: -(2n ** 63n) }, "3080808080808080808001"],
    [{ unsigned: 2n ** 64n - 1n }, "38ffffffffffffffffff01"],
    [{ choice: 0 }, "800400"],
    [{ first: {}, children: [{ count: 1 }, {}] }, "42004a0208014a00"],
  ];
  for (const [value, bytes] of cases) {
    expect(hex(pb.encode(Tree, value))).toBe(bytes);
    expect(decoded(bytes)).toMatchObject(value);
  }
  expect(hex(pb.encode(Tree, { count: 1 }, 2))).toBe("00000801");
});

test("packed lists, unknown fields and repeated occurrences are accepted", () => {
  expect(decoded("2203038e022005").list).toEqual([3, 270, 5]);
  expect(decoded("7801" + "790102030405060708" + "7a0100" + "7d01020304" + "0807").count).toBe(7);
  expect(decoded("42020801" + "42022801").first).toMatchObject({ count: 1, flag: true });
});

test("malformed and excessive input is refused", () => {
  expect(() => decoded("1affffffff0f")).toThrow("ends within a field");
  expect(() => decoded("42011a0100")).toThrow("ends within a number");
  expect(() => decoded(`08${"80".repeat(10)}00`)).toThrow("more than ten bytes");
  expect(() => decoded("1201ff")).toThrow("not UTF-8");
  expect(() => decoded("0a00")).toThrow("wire type 2");
  expect(() => decoded("0000")).toThrow("field number");
  expect(() => decoded("4a00".repeat(4), 3)).toThrow("more than 3 items");
  let deep: pb.Encodable<Tree> = {};
  for (let level = 0; level <= pb.depthMax; level++) deep = { first: deep };
  expect(() => pb.decode(Tree, pb.encode(Tree, deep))).toThrow("nested more than");
});

test("random messages survive a round trip, also beyond the encoder's buffer", () => {
  const random = new Random(1);
  for (let round = 0; round < 300; round++) {
    const tree = { ...randomTree(random), ...round % 100 === 0 && { data: random.bytes(65_400 + round) } };
    expect(pb.decode(Tree, pb.encode(Tree, tree))).toEqual(tree);
  }
});

test("corrupted messages are decoded or refused, and nothing else", () => {
  const random = new Random(2);
  const samples = Array.from({ length: 50 }, () => pb.encode(Tree, randomTree(random)));
  let refused = 0;
  for (let round = 0; round < 10_000; round++) {
    try {
      pb.encode(Tree, pb.decode(Tree, mutate(random, random.pick(samples), random.pick(samples))));
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "bad-request") throw error;
      refused++;
    }
  }
  expect(refused).toBeWithin(1_000, 9_900);
});

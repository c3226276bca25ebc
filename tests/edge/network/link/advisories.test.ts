/** Advisories keep their bytes. */
import { expect, spyOn, test } from "bun:test";
import type { Advisory } from "../../../../core/advisory.ts";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { DecodeError, Writer } from "../../../../edge/codec/bytes.ts";
import { decodeMessage, encodeMessage } from "../../../../edge/codec/message.ts";
import written from "../../../data/advisories_4.json";
import ofMemory from "../../../data/advisories_5.json";
import { Cluster } from "../../../harness/cluster.ts";

const kind = "advisory";
const advisories = {
  full: { kind, topic: "disk", room: "over", stopped: [1, 300] },
  room: { kind, topic: "disk", room: "room", stopped: [] },
  index: { kind, topic: "index", limitBytes: 2 ** 33 },
  data: { kind, topic: "data", group: 2, bytes: 70_000 },
  ping: { kind, topic: "ping" },
  pong: { kind, topic: "pong" },
} satisfies Record<keyof typeof written, Advisory>;

function hexOf(message: Message): string {
  const writer = new Writer();
  encodeMessage(writer, message);
  return Buffer.from(writer.view()).toString("hex");
}

const decode = (hex: string): Message => decodeMessage(new Uint8Array(Buffer.from(hex, "hex")));

test.each(Object.keys(advisories) as (keyof typeof advisories)[])(
  "%s keeps its bytes",
  (name) => {
    const [advisory, { level4 }] = [advisories[name], written[name]];
    expect([hexOf(advisory), decode(level4)]).toEqual([level4, advisory]);
  },
);

test.each(ofMemory)(
  "memory keeps its bytes, with every growth and kind of state: %#",
  ({ shortfalls, level5 }) => {
    const advisory = { kind, topic: "memory", shortfalls } as Advisory;
    expect([hexOf(advisory), decode(level5)]).toEqual([level5, advisory]);
  },
);

test.each([
  ["an unknown topic", "022108"],
  ["an unknown growth", "02210701000000ff000000000000000000"],
  ["an unknown disk state", "0221000300000000"],
  ["more groups than bytes", "02210001ffffffff"],
  ["bytes after its end", "02210300"],
])("an advisory with %s is refused", (_, hex) => {
  expect(() => decode(hex)).toThrow(DecodeError);
});

// 0.5.0 sends this form for a moment after its start, and repeats the advisory in today's form.
test("an advisory in the form of a checkpoint request is ignored", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })),
    { durability: "sync" },
  );
  await cluster.settled();
  using handled = spyOn(cluster.running("n2").disks, "onAdvisory");
  for (const { level3 } of Object.values(written)) {
    cluster.running("n1").link!.send({ to: [2], message: decode(level3) });
  }
  await cluster.sleep(100);
  expect([handled.mock.calls, (await cluster.node("n2").kv.put("k", "v")).ok]).toEqual([[], true]);
});

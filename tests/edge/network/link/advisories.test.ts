/** Advisories keep their bytes in both forms, and the command level decides which form is sent. */
import { expect, spyOn, test } from "bun:test";
import type { Advisory } from "../../../../core/advisory.ts";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { DecodeError, Writer } from "../../../../edge/codec/bytes.ts";
import { decodeMessage, encodeMessage } from "../../../../edge/codec/message.ts";
import { fromLevel3, toLevel3 } from "../../../../edge/network/link/level_3_advisories.ts";
import { ReleaseGate } from "../../../../edge/network/link/release_gate.ts";
import { currentLevel } from "../../../../services/call/levels/command_levels.ts";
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
  "%s keeps its bytes at both levels",
  (name) => {
    const [advisory, { level3, level4 }] = [advisories[name], written[name]];
    expect([hexOf(toLevel3(advisory)), hexOf(advisory)]).toEqual([level3, level4]);
    expect([fromLevel3(decode(level3)), decode(level4)]).toEqual([advisory, advisory]);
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

test("a request for a checkpoint is no advisory", () => {
  const seek = { kind: "seek", request: 1, replica: "keys@2" } as const;
  expect(fromLevel3(seek)).toBe(seek);
});

test.each([[3, "seek"], [4, "advisory"]] as const)(
  "at level %d, an advisory arrives as %s",
  async (level, form) => {
    await using cluster = await Cluster.start(
      withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })),
    );
    await cluster.sleep(2_000);
    const [n1, n2] = [cluster.running("n1"), cluster.running("n2")];
    expect(n1.releases.clusterLevel).toBe(currentLevel);
    Object.defineProperty(n1.releases, "clusterLevel", { value: level });
    using received = spyOn(ReleaseGate.prototype, "mayReceive");
    using handled = spyOn(n2.disks, "onAdvisory");
    n1.link!.send({ to: [2], message: advisories.room });
    await cluster.sleep(100);
    expect(received.mock.calls.map(([, { kind }]) => kind).filter((kind) => /seek|advisory/.test(kind)))
      .toEqual([form]);
    expect(handled.mock.calls).toEqual([[1, advisories.room]]);
  },
);

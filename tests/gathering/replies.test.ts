/** How the serving node puts the events of a group's stream into replies. */
import { expect, test } from "bun:test";
import { formatPosition } from "../../core/position.ts";
import { noTimes } from "../../core/timekeeper.ts";
import type { Change } from "../../services/api.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import type { Cbor } from "../../services/call/arguments/values.ts";
import { byPosition, ChangeList } from "../../services/dispatch/gather/change_list.ts";
import { type GroupItem, repliesOf } from "../../services/dispatch/gather/remote_source.ts";
import { kindsOf } from "../../services/dispatch/kinds.ts";
import { KvEntry } from "../../services/kv/entry.ts";
import { Feed } from "../../services/stream/feed.ts";

/** The events in each reply of a stream that has five events of this size ready, and then fails. */
async function replies(bytes: number): Promise<unknown[]> {
  const ready = [1, 2, 3, 4, 5];
  const take = (): number => {
    if (ready.length === 0) throw new Error("compacted");
    return ready.shift()!;
  };
  const feed = new Feed({ take, stop() {} }, new Set(), undefined);
  const itemOf = (event: number): GroupItem<number> | null =>
    event === 3 ? null : { kind: "events", position: "", events: [event], bytes };
  const eventOf = (item: GroupItem<number>): unknown => item.kind === "events" && item.events[0];
  const seen: unknown[] = [];
  try {
    for await (const reply of repliesOf(feed, itemOf)) {
      seen.push((reply as GroupItem<number>[]).map(eventOf));
    }
  } catch (error) {
    seen.push((error as Error).message);
  }
  return seen;
}

test("a reply has all events that are ready, and an error follows them", async () => {
  expect(await replies(100)).toEqual([[1, 2, 4, 5], "compacted"]);
});

test("a reply ends once it is large", async () => {
  expect(await replies(10_000)).toEqual([[1, 2], [4, 5], "compacted"]);
});

test("a list of changes arrives like the same items sent singly", () => {
  const context = { cbor: {} as Cbor, times: () => noTimes };
  const codec = new PeerCodec(kindsOf(context.cbor));
  const at = (major: number) => ({ major, group: 1, minor: 0 });
  const stored = { key: "\xff\0\xc3\xa9", version: at(1), type: "text/plain", bytes: Uint8Array.of(1, 2) };
  const changes: Change[] = [
    { kind: "put", entry: new KvEntry({ ...stored, deadline: 5_000_000 }, context), more: true },
    { kind: "delete", key: "é", keyBytes: Uint8Array.of(0xc3, 0xa9), position: formatPosition(at(1)) },
    { kind: "caught-up", position: formatPosition(at(2)) },
    { kind: "put", entry: new KvEntry({ ...stored, version: at(3), bytes: new Uint8Array(0) }, context) },
  ];
  const items = changes.map(byPosition()).filter((item) => item !== null);
  expect(items).toHaveLength(3);
  // Encoded again, because entries keep their keys and values in private fields.
  expect(codec.encode(codec.decode(codec.encode(new ChangeList(items))))).toEqual(codec.encode(items));
});

/** How the serving node puts the events of a group's stream into replies. */
import { expect, test } from "bun:test";
import { type GroupItem, repliesOf } from "../../services/dispatch/gather/remote_source.ts";
import { Feed } from "../../services/stream/feed.ts";

/** The events in each reply of a stream that has five events of this size ready, and then fails. */
async function replies(takesLists: boolean, bytes: number): Promise<unknown[]> {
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
    for await (const reply of repliesOf({ group: 1, after: "start", takesLists }, feed, itemOf)) {
      seen.push(Array.isArray(reply) ? reply.map(eventOf) : eventOf(reply));
    }
  } catch (error) {
    seen.push((error as Error).message);
  }
  return seen;
}

test("a reply has all events that are ready, and an error follows them", async () => {
  expect(await replies(true, 100)).toEqual([[1, 2, 4, 5], "compacted"]);
});

test("a reply ends once it is large", async () => {
  expect(await replies(true, 10_000)).toEqual([[1, 2], [4, 5], "compacted"]);
});

test("a reader of 3731bca9 gets one item in each reply", async () => {
  expect(await replies(false, 100)).toEqual([1, 2, 4, 5, "compacted"]);
});

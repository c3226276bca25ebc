/** The stored format of retained messages. */
import { expect, test } from "bun:test";
import { start } from "../../../../core/position.ts";
import { multicastService } from "../../../../services/machines/command.ts";
import { encodeMessage } from "../../../../services/machines/multicast/command.ts";
import { QuietSpans, spansKept } from "../../../../services/machines/multicast/quiet_spans.ts";
import fixture from "../../../data/messages_1.json";
import withSpans from "../../../data/messages_2.json";
import { checkpointOf, install, olderCheckpointOf, storeOn, Written } from "./kit.ts";

function open(...texts: string[]) {
  const store = storeOn();
  const node = new Written(store, 4_000, 1, { retainedMessages: 9, retainedMessageBytes: 16 });
  for (const text of texts) {
    node.apply(multicastService, encodeMessage({ groups: [1], type: "", bytes: Buffer.from(text) }));
  }
  const { retained } = node.messages!;
  const held = async (): Promise<string[]> => {
    const all = [`after ${retained.evictedUpTo.major}`];
    for (let one = retained.firstAfter(start); one !== undefined; one = retained.firstAfter(one.position)) {
      all.push(Buffer.from((await retained.read(one)).bytes).toString());
    }
    return all;
  };
  return { store, node, held };
}

test("a checkpoint of 0.3.0 has the newest messages that fit the bound", async () => {
  const { store, node, held } = open();
  const position = open("one", "two", "six").node.replica.applied;
  await install(node, store, { position, bytes: Buffer.from(fixture.checkpoint, "base64") });
  expect(await held()).toEqual(["after 1", "two", "six"]);
});

test("a checkpoint of 0.2.0 has no section for messages, and a restore frees them", async () => {
  const { store, node, held } = open("one", "two");
  await install(node, store, await olderCheckpointOf(node, store));
  expect([await held(), node.replica.files.newest.liveBytes]).toEqual([["after 2"], 0]);
});

const at = (major: number) => ({ ...start, major });

test.each([4, 5])("a checkpoint of version %d has the spans between evicted messages", async (version) => {
  const { store, node } = open("one", "two", "six", "ten");
  const { position, bytes: written } = await checkpointOf(node, store);
  const bytes = version === 4 ? Buffer.from(withSpans.checkpoint, "base64") : written;
  const other = open();
  await install(other.node, store, { position, bytes });
  const { retained } = other.node.messages!;
  const first = { ...position, major: 1 };
  expect(await other.held()).toEqual(["after 2", "six", "ten"]);
  expect([retained.mayLack(first, at(2)), retained.mayLack(start, first)]).toEqual([false, true]);
  // A parked message takes effect late.
  retained.add(at(2), new Uint8Array(1));
  expect(retained.mayLack(first, at(2))).toBe(true);
});

test("a long span outlasts a burst of messages", () => {
  const spans = new QuietSpans();
  spans.add([at(0), at(1_000)]);
  for (let major = 1_000; major < 9_000; major++) spans.add([at(major), at(major + 1)]);
  expect([spans.has(at(0), at(999)), spans.all.length < 2 * spansKept]).toEqual([true, true]);
});

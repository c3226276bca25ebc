/** Following a node's events ends when the follower cancels, although no further event occurs. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Events } from "../../../edge/health/events.ts";

test("a follower that cancels while it handles the newest event stops", async () => {
  const events = new Events(runtime.clock, "n1");
  events.tell({ kind: "config-refused", reason: "the only event" });
  const stop = new AbortController();
  const kinds: string[] = [];
  for await (const { kind } of events.follow(null, stop.signal)) {
    kinds.push(kind);
    stop.abort();
  }
  expect([kinds, events.listeners]).toEqual([["config-refused"], 0]);
});

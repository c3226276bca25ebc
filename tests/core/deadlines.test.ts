/** A command that expires is ordered before its deadline or never, and no clock makes it fail. */
import { expect, test } from "bun:test";
import type { Input } from "../../core/effects.ts";
import { voided } from "../../core/entry.ts";
import type { Millis } from "../../core/ids.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

/** n1 coordinates. In a ring, the proposals of n2 pass n3. */
function started(shape: "star" | "ring", merge: "ts" | "rr" = "ts"): CoreEnv {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", shape, acceptors: ["n1", "n2", "n3"] }];
  const env = new CoreEnv(parseTopology({ merge, nodes, groups }), "sync");
  for (const id of [1, 2, 3]) env.start(id);
  env.tick(2_000);
  expect(env.view(1, 1)?.coordinates).toBeGreaterThan(0);
  env.take();
  return env;
}

function command(env: CoreEnv, text: string, withinMs: Millis, expires = true): Input {
  const payload = new TextEncoder().encode(text);
  return { kind: "propose", ticket: 1, group: 1, payload, dueAt: env.now + withinMs, expires };
}

/** Takes the proposals of n2 off the network, as a stalled connection does. The result delivers them to n1. */
function stalled(env: CoreEnv): () => void {
  const messages = env.flight.filter(({ message }) => message.kind === "propose").map(({ message }) =>
    message
  );
  env.drop(({ message }) => message.kind === "propose");
  return () => env.input(1, ...messages.map((message) => ({ kind: "receive", from: 2, message } as const)));
}

/** By node. */
function delivered(env: CoreEnv): string[][] {
  const lines = env.take();
  return [1, 2, 3].map((id) =>
    lines.filter((line) => line.startsWith(`n${id} delivers`)).map((line) => line.split('"')[1]!)
  );
}

const everywhere = (...texts: string[]): string[][] => [texts, texts, texts];

for (const [shape, merge] of [["star", "ts"], ["star", "rr"], ["ring", "ts"]] as const) {
  test(`${shape}, ${merge}: expired commands are not resent, and the others of their tick are`, () => {
    const env = started(shape, merge);
    const short = [command(env, "a", 100), command(env, "b", 100)];
    env.input(2, ...short, command(env, "long", 60_000), command(env, "own", 100, false));
    stalled(env);
    env.tick(2_000);
    // The void batch closes the gap in the sequence.
    expect(delivered(env)).toEqual(everywhere("", "long", "own"));
    expect(env.view(2, 1)).toMatchObject({ pendingCommands: 0, pendingBytes: 0 });
  });

  test(`${shape}, ${merge}: a proposal that arrives after its deadline is dropped`, () => {
    const env = started(shape, merge);
    env.input(2, command(env, "late", 1_000));
    const arrive = stalled(env);
    env.crash(2);
    env.tick(2_200);
    arrive();
    env.tick(1_000);
    expect(delivered(env)).toEqual(everywhere());
  });
}

test("a proposal that a leap of the timestamps has made late is sent again, and ordered once", () => {
  const env = started("star");
  env.input(2, command(env, "a", 1_000));
  const arrive = stalled(env);
  // An hour or more after the harness's time.
  env.input(1, { kind: "observe", stamp: 41e12 });
  arrive();
  env.deliver();
  expect(delivered(env)).toEqual(everywhere());
  env.tick(900);
  expect(delivered(env)).toEqual(everywhere("a"));
});

test("a batch that is logged in time keeps its commands at a proposer that has given it up", () => {
  const env = started("star");
  env.input(2, command(env, "a", 100));
  env.cut(1, 2);
  env.cut(3, 2);
  env.tick(500);
  env.mend();
  env.tick(1_000);
  expect(delivered(env)).toEqual(everywhere("a"));
});

test("a ring member that has kept the commands of a batch still gets the void one", () => {
  const env = started("ring");
  env.input(2, command(env, "a", 100));
  env.deliver(({ message, to }) => message.kind === "propose" && to === 3);
  stalled(env);
  env.tick(1_000);
  expect(delivered(env)).toEqual(everywhere(""));
});

test("a ring member that has passed a void batch on does not take it for the original", () => {
  const env = started("ring");
  env.input(2, command(env, "a", 100));
  const message = env.flight.map(({ message }) => message).find((message) => message.kind === "propose")!;
  const arrive = stalled(env);
  env.input(3, { kind: "receive", from: 2, message: { ...message, batches: message.batches.map(voided) } });
  stalled(env);
  arrive();
  env.tick(1_000);
  expect(delivered(env)).toEqual(everywhere("a"));
});

/** A client's stream resumes where the last connection ended, even if only the start position had arrived. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { follow } from "../../../edge/client/follow.ts";
import type { Transport } from "../../../edge/client/transport.ts";
import { passByFetch, type Send, sendBy } from "../../../edge/requests/send.ts";
import { type Carillon, CarillonError, open } from "../../../mod.ts";
import { freePorts } from "../../harness/ports.ts";
import { type Server, startServer } from "../../harness/server.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const position = (n: number): string => n.toString(16).padStart(16, "0") + "0100";
const message = (n: number): string =>
  `event: message\nid: ${position(n)}\ndata: {"position":"${
    position(n)
  }","groups":["main"],"text":"m${n}"}\n\n`;

/** Gives each request the next response, and then ends its stream. */
async function serve(
  answers: readonly (string | number)[],
): Promise<Server & { readonly asked: string[] }> {
  const asked: string[] = [];
  const server = await startServer((request) => {
    asked.push(new URL(request.url).search);
    const answer = answers[asked.length - 1] ?? 500;
    if (typeof answer === "string") {
      return new Response(answer, { headers: { "content-type": "text/event-stream" } });
    }
    const problem = {
      code: "compacted",
      status: answer,
      detail: "Cannot go on: begin anew",
      outcome: "none",
      retryable: false,
    };
    return new Response(JSON.stringify(problem), {
      status: answer,
      headers: { "content-type": "application/problem+json" },
    });
  });
  return { ...server, asked };
}

test("a stream from now delivers what arrives while the client reconnects", async () => {
  await using node = await serve([`id: ${position(7)}\n\n`, message(8), message(9)]);
  await using client = await open(node.url);
  const [heard, begun]: [string[], string[]] = [[], []];
  for await (const event of client.deliveries(["main"], { onBegin: (place) => begun.push(place) })) {
    if (event.kind === "message") heard.push(event.text());
    if (heard.length === 2) break;
  }
  expect(node.asked).toEqual([
    "?groups=main",
    `?groups=main&after=${position(7)}`,
    `?groups=main&after=${position(8)}`,
  ]);
  expect([heard, begun]).toEqual([["m8", "m9"], [position(7)]]);
});

test("a position from another history ends the stream with a remedy", async () => {
  await using node = await serve([message(8), 410]);
  await using client = await open(node.url);
  const thrown = await (async () => {
    for await (const _ of client.deliveries(["main"], { after: position(7) }));
  })().catch((error: unknown) => error);
  expect(thrown).toBeInstanceOf(CarillonError);
  expect(thrown).toMatchObject({ code: "compacted", message: "Cannot go on: begin anew" });
});

test("a stream that is quiet for hours outlives any number of restarts", async () => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  using _ = spyOn(performance, "now").mockImplementation(() => now() + skippedMs);
  let opened = 0;
  const transport = {
    closed: false,
    pause: () => Promise.resolve(),
    open: () => {
      const quiet = ++opened < 4;
      return Promise.resolve({
        header: () => null,
        async *chunks() {
          yield new TextEncoder().encode(quiet ? ": heartbeat\n\n" : message(8));
          skippedMs += 3_600_000;
        },
      });
    },
    clock: runtime.clock,
    platform: runtime,
  } as unknown as Transport;
  for await (const [event] of follow(transport, { path: () => "/", signal: undefined })) {
    expect(event!.data["position"]).toBe(position(8));
    break;
  }
  expect(opened).toBe(4);
});

/** Every kind of stream, from now and from a position. */
const streams: Readonly<Record<string, (carillon: Carillon) => AsyncIterable<unknown>>> = {
  watch: ({ kv }) => kv.watch({}),
  "watch behind a position": ({ kv }) => kv.watch({}, { after: position(7) }),
  tail: (carillon) => carillon.log("audit").tail({ from: 0 }),
  deliveries: (carillon) => carillon.deliveries(["main"]),
  "deliveries behind a position": (carillon) => carillon.deliveries(["main"], { after: position(7) }),
};

test("where no node runs, every stream fails after half a minute", async () => {
  const now = performance.now.bind(performance);
  const began = now();
  // Ten times as fast.
  using _ = spyOn(performance, "now").mockImplementation(() => began + (now() - began) * 10);
  await using client = await open("http://127.0.0.1:1");
  const ends = Object.values(streams).map(async (follow) => {
    for await (const _ of follow(client));
  });
  const errors = (await Promise.allSettled(ends)).map((end) => end.status === "rejected" && end.reason);
  expect(errors.map(({ code, message, outcome }) => [code, message, outcome])).toEqual(
    errors.map(() => ["unreachable", "Cannot reach http://127.0.0.1:1: no server is listening", "none"]),
  );
  expect(performance.now() - began).toBeGreaterThan(30_000);
  // Less than the 30 s that the streams would take if they ignored the accelerated clock.
}, 25_000);

test("a stream that is opened just before its node starts receives later messages", async () => {
  const [port] = await freePorts(1);
  const refused = Promise.withResolvers<void>();
  const byFetch = sendBy(passByFetch());
  const send: Send = (url, outgoing) => byFetch(url, outgoing).finally(refused.resolve);
  await using client = await open(`http://127.0.0.1:${port}`, { send });
  const heard = (async () => {
    for await (const event of client.deliveries(["main"])) if (event.kind === "message") return event.text();
  })();
  await refused.promise;
  await using node = await open({ http: { host: "127.0.0.1", port: port! } });
  const sending = setInterval(() => void node.multicast(["main"], "here"), 100);
  expect(await heard).toBe("here");
  clearInterval(sending);
}, 20_000);

test("a watch that breaks among several changes at one position gives none of them twice", async () => {
  const gone = (key: string, n: number, more: boolean): string =>
    `event: delete\n${more ? "" : `id: ${position(n)}\n`}data: ${
      JSON.stringify({ kind: "delete", key, position: position(n), ...(more ? { more } : {}) })
    }\n\n`;
  await using node = await serve([
    gone("a", 7, false) + gone("b", 8, true) + gone("c", 8, true),
    gone("b", 8, true),
    gone("b", 8, true) + gone("c", 8, true) + gone("d", 8, false) + gone("b", 9, false),
  ]);
  await using client = await open(node.url);
  const heard: string[] = [];
  for await (const change of client.kv.watch({}, { after: position(6) })) {
    if (change.kind === "delete") heard.push(change.key);
    if (heard.length === 5) break;
  }
  expect(heard).toEqual(["a", "b", "c", "d", "b"]);
  expect(node.asked.map((query) => new URLSearchParams(query).get("after"))).toEqual([
    position(6),
    position(7),
    position(7),
  ]);
});

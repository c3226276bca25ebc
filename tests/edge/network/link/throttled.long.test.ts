/** With `auto`, writes stay fast on a path that throttles or mostly drops UDP. On virtual time, 80 ms apart. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import type { Runtime } from "../../../../edge/runtime.ts";
import { Cluster } from "../../../harness/cluster.ts";

/** A put takes one round trip. */
const bestPerCaller = 1 / 0.08;
const value = new Uint8Array(8_000);

/** Returns the puts per second and caller after `afterMs` of load, and what the link reports then. */
async function measured(passes: (bytes: number, now: number) => boolean, afterMs: number, callers: number) {
  let isImpaired = false;
  const impaired = (runtime: Runtime): Runtime => ({
    ...runtime,
    async openDatagrams(address, events) {
      const socket = await runtime.openDatagrams(address, events);
      const send: typeof socket.send = (datagrams) =>
        socket.send(
          datagrams.filter(({ bytes }) => !isImpaired || passes(bytes.byteLength, performance.now())),
        );
      return { ...socket, send };
    },
  });
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] }));
  await using cluster = await Cluster.start(topology, {
    delayMs: (a, b) => a === b ? 0 : 40,
    runtime: impaired,
  });
  await cluster.settled();
  await cluster.sleep(2_000);
  isImpaired = true;
  const from = performance.now() + afterMs;
  let puts = 0;
  await Promise.all(Array.from({ length: callers }, async (_, caller) => {
    while (performance.now() < from + 2_000) {
      await cluster.node("n1").kv.put(`${caller}`, value, { timeoutMs: 60_000 });
      if (performance.now() > from) puts++;
    }
  }));
  const { links } = await (await fetch(`${cluster.url("n1")}/v1/links`)).json() as {
    links: { reason: string }[];
  };
  return { perCaller: puts / 2 / callers, reason: links[0]!.reason };
}

test("payloads move to HTTP/2 if a policer passes 300 KB of UDP a second", async () => {
  let freeAt = 0;
  const { perCaller, reason } = await measured(
    (bytes, now) => {
      if (freeAt > now + 100) return false;
      freeAt = Math.max(freeAt, now) + bytes / 300;
      return true;
    },
    7_000,
    16,
  );
  expect(reason).toBe("UDP works, and HTTP/2 for payloads: the path throttles UDP");
  expect(perCaller).toBeGreaterThan(0.8 * bestPerCaller);
});

test("messages use both drivers within three seconds if two of five datagrams are lost", async () => {
  // One caller causes no backlog, which would start a trial.
  let count = 0;
  const { perCaller } = await measured(
    () => (Math.imul(++count, 0x9e3779b1) >>> 0) / 2 ** 32 > 0.4,
    3_000,
    1,
  );
  expect(perCaller).toBeGreaterThan(0.8 * bestPerCaller);
});

/** A saturated node slows its callers, and only one that cannot serve them in time fails them. */
import { expect } from "bun:test";
import { reasonOf } from "../../../core/reasons.ts";
import { CarillonError } from "../../../core/errors.ts";
import { connect } from "../../../edge/client.ts";
import { CborReader } from "../../../edge/codec/cbor_reader.ts";
import { encodeResponse } from "../../../edge/codec/cbor_response.ts";
import { problemDocument } from "../../../edge/formats/problems.ts";
import { problemReply } from "../../../edge/protocols/http/reply.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const position = "0".repeat(20);
const refusal = new CarillonError("overloaded", "Cannot accept", { retryable: true, retryAfterMs: 1_000 });
const { mono } = globalPlatform.clock;
/** Virtual time may jump ahead before a real tick has ended. */
const clock = {
  ...globalPlatform.clock,
  soon: (act: () => void) => void elapse(0, "the tick ends").then(act),
};

interface Model {
  /** The calls that the node completes together, and how often. */
  readonly perRound: number;
  readonly roundMs: number;
  readonly room: (nowMs: number) => number;
}

/** 1 024 callers write for 30 s. Each tenth call is a transaction, which then waits for another region. */
async function saturate({ perRound, roundMs, room }: Model) {
  const beganMs = mono();
  const queue: (() => void)[] = [];
  const serve = async (isTxn: boolean): Promise<object | null> => {
    if (queue.length >= room(mono() - beganMs)) return null;
    await new Promise<void>((resolve) => queue.push(resolve));
    if (isTxn) await elapse(300, "the other region");
    return { ok: true, position, version: position, results: [{}, {}] };
  };
  const pass = async (url: string, { body }: RequestInit): Promise<Response> => {
    const headers = { "carillon-position": position, etag: `"${position}"` };
    if (!url.endsWith("/batch")) {
      const result = await serve(url.endsWith("/txn"));
      const reply = problemReply(refusal);
      return result ? Response.json(result, { headers }) : new Response(reply.body as string, reply);
    }
    const { calls } = new CborReader(body as Uint8Array).next() as { calls: object[] };
    const results = new ReadableStream({
      async start(controller): Promise<void> {
        await Promise.all(calls.map(async (call, index) => {
          const result = await serve(!("put" in call)) ?? { error: problemDocument(refusal) };
          controller.enqueue(encodeResponse({ index, ...result }));
        }));
        controller.close();
      },
    });
    return new Response(results, { headers: { ...headers, "content-type": "application/cbor-seq" } });
  };
  await using client = connect("http://a", { batch: true }, pass as never, {
    platform: { ...globalPlatform, clock },
  });
  const failures: { readonly kind: string; readonly ms: number }[] = [];
  let [next, done, callers] = [0, 0, 1_024];
  const call = (at: number): Promise<unknown> =>
    at % 10 > 0 ? client.kv.put("eu/k", "") : client.txn().put("eu/k", "").put(`us${at % 3}/k`, "").commit();
  const caller = async (): Promise<void> => {
    for (let atMs = mono(); atMs < beganMs + 30_000; atMs = mono()) {
      await call(next++).then(() => done++, (error: CarillonError) => {
        failures.push({ kind: `${reasonOf(error)?.kind ?? error.code} ${error.outcome}`, ms: mono() - atMs });
        return elapse(1_000, "the caller's pause");
      });
    }
    callers--;
  };
  for (let count = 0; count < 1_024; count++) void caller();
  while (callers > 0) {
    await elapse(roundMs, "the node's work");
    for (const resolve of queue.splice(0, perRound)) resolve();
  }
  return { failures, utilization: done / (perRound / roundMs * (mono() - beganMs)) };
}

slow.test("no call fails at a node with little room, and the node stays busy", async () => {
  const { failures, utilization } = await saturate({ perRound: 128, roundMs: 250, room: () => 128 });
  expect(failures.slice(0, 3)).toEqual([]);
  expect(utilization).toBeGreaterThan(0.8);
});

slow.test("no call fails at a node that responds in rare bursts, and whose room comes and goes", async () => {
  const room = (ms: number): number => ms % 6_000 < 2_000 ? 128 : 700;
  expect((await saturate({ perRound: 300, roundMs: 600, room })).failures.slice(0, 3)).toEqual([]);
});

slow.test("at a node that needs a whole timeout for the calls, most failures are immediate and have no effect", async () => {
  const { failures, utilization } = await saturate({ perRound: 10, roundMs: 100, room: () => 128 });
  expect(new Set(failures.map(({ kind }) => kind))).toEqual(new Set(["client-busy none"]));
  expect(failures.filter(({ ms }) => ms < 10).length).toBeGreaterThan(failures.length * 2 / 3);
  expect(utilization).toBeGreaterThan(0.9);
});

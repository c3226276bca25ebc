/** Callers that share one batching client while nodes are killed and paused: linearizable, and exactly once. */
import { expect, test } from "bun:test";
import { connect } from "../../edge/client.ts";
import { CborReader } from "../../edge/codec/cbor_reader.ts";
import { newHttpClient } from "../../edge/requests/http_client.ts";
import type { Send } from "../../edge/requests/send.ts";
import { type Carillon, CarillonError, type Entry } from "../../mod.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import {
  findRegisterViolation,
  type RegisterAnswer,
  type RegisterOperation,
  type RegisterRequest,
} from "../harness/register.ts";
import { elapse, until } from "../harness/until.ts";

const timeoutMs = 1_500;

/** Resolves to the outcome if the call fails in a way that faults explain. */
function attempt<T>(call: Promise<T>): Promise<T | "none" | "unknown"> {
  return call.catch((error: unknown) => {
    const isTemporary = error instanceof CarillonError && (error.retryable || error.code === "closed");
    if (!isTemporary || error.outcome === "applied") throw error;
    return error.outcome as "none" | "unknown";
  });
}

class Callers {
  readonly registers: RegisterOperation[][] = [[], [], [], []];
  /** The offsets of acknowledged records, and the outcomes of the others. */
  readonly records = new Map<string, number | "none" | "unknown">();
  increments = 0;
  readonly #client: Carillon;
  readonly #seen: (Entry | null)[] = [null, null, null, null];
  #unique = 0;

  constructor(client: Carillon) {
    this.#client = client;
  }

  async useRegister(): Promise<void> {
    const { kv } = this.#client;
    const index = Math.floor(Math.random() * this.registers.length);
    const [key, value, seen, dice] = [
      `register/${index}`,
      `v${this.#unique++}`,
      this.#seen[index]!,
      Math.random(),
    ];
    const request: RegisterRequest = dice < 0.4
      ? { kind: "get" }
      : dice < 0.7
      ? { kind: "put", value }
      : { kind: "cas", expected: seen?.text() ?? null, value };
    const options = {
      timeoutMs,
      ...request.kind === "cas" && { ifEntry: seen },
      ...Math.random() < 0.5 && { idempotencyKey: value },
    };
    const calledAt = performance.now();
    const answer = await attempt<RegisterAnswer>(
      request.kind === "get"
        ? kv.get(key, { timeoutMs }).then((entry) => {
          this.#seen[index] = entry;
          return { kind: "value", value: entry?.text() ?? null };
        })
        : kv.put(key, value, options).then(({ ok }) => ({ kind: ok ? "written" : "refused" })),
    );
    // A write that was certainly not applied is left out, so that reading its value is a violation.
    if (answer === "none") return;
    const end = answer === "unknown"
      ? { answer: null, answeredAt: Infinity }
      : { answer, answeredAt: performance.now() };
    this.registers[index]!.push({ client: value, request, calledAt, ...end });
  }

  /** Without an idempotency key, so the client must never send it twice. */
  async append(): Promise<void> {
    const text = `record ${this.#unique++}`;
    const result = await attempt(this.#client.log("once").append(text, { timeoutMs }));
    this.records.set(text, typeof result === "string" ? result : result.next - 1);
  }

  async incrementOnce(): Promise<void> {
    const options = { timeoutMs, idempotencyKey: `increment ${this.#unique++}` };
    while (typeof await attempt(this.#client.kv.increment("count", 1, options)) === "string") {
      await elapse(10, "back-off");
    }
    this.increments++;
  }
}

test("batched calls stay linearizable and apply once while each node is killed, and one hangs", async () => {
  await using cluster = await RealCluster.start();
  const http = await newHttpClient(() => false);
  const calls = { batched: 0, alone: 0 };
  const batchedAt = new Set<string>();
  /** Runs once, when the next batch is on its way to a node. */
  let sabotage: ((url: string) => void) | null = null;
  const send: Send = (url, outgoing) => {
    const answer = http.send(url, outgoing);
    if (url.endsWith("/v1/batch")) {
      calls.batched +=
        (new CborReader(outgoing.body as Uint8Array).next() as { calls: unknown[] }).calls.length;
      batchedAt.add(url);
      void elapse(2, "the batch reaches the node").then(sabotage?.bind(null, url));
      sabotage = null;
    } else if (url.includes("/v1/")) calls.alone++;
    return answer;
  };
  await using client = connect(cluster.nodes.map(({ url }) => url), {
    send,
    batch: true,
    onClose: http.close,
  });
  await client.log("once").create();
  const callers = new Callers(client);
  let isStopping = false;
  let fault: unknown = null;
  let tick = Promise.resolve();
  const pace = (async () => {
    // All callers that are free start together.
    while (!isStopping) await (tick = elapse(15, "load pacing"));
  })();
  const running = Array.from({ length: 18 }, async (_, caller) => {
    for (; !isStopping; await tick) {
      await (caller < 10 ? callers.useRegister() : caller < 14 ? callers.append() : callers.incrementOnce());
    }
  }).map((loop) => loop.catch((error) => void (fault ??= error)));
  const progress = (): Promise<unknown> => {
    const goal = callers.increments + 40;
    return until("more increments", () => callers.increments >= goal || fault !== null, 60_000);
  };
  const nextTarget = async (): Promise<typeof cluster.nodes[number]> => {
    const url = await new Promise<string>((resolve) => sabotage = resolve);
    return cluster.nodes.find((node) => url.startsWith(`${node.url}/`))!;
  };
  try {
    await progress();
    for (const choose of [nextTarget, () => cluster.coordinator(), nextTarget, nextTarget]) {
      const victim = await choose();
      await victim.kill();
      await progress();
      victim.start();
      await victim.ready();
      await progress();
    }
    const paused = await nextTarget();
    paused.signal("SIGSTOP");
    await progress().finally(() => paused.signal("SIGCONT"));
    await progress();
  } finally {
    isStopping = true;
    await Promise.all([pace, ...running]);
  }
  if (fault !== null) throw fault;

  const doubts = [...callers.records.values()].filter((outcome) => outcome === "unknown").length;
  console.log(`${calls.batched} calls in batches, ${calls.alone} alone; ${doubts} appends in doubt`);
  expect(calls.batched).toBeGreaterThan(calls.alone * 2);
  expect(batchedAt.size).toBeGreaterThan(1);
  for (const history of callers.registers) expect(findRegisterViolation(history)).toBeNull();
  expect((await client.kv.get("count"))!.text()).toBe(String(callers.increments));
  const texts: string[] = [];
  for (let tail = 1; texts.length < tail;) {
    const page = await client.log("once").read({ from: texts.length });
    texts.push(...page.records.map((record) => record.text()));
    tail = page.tail;
  }
  expect(new Set(texts).size).toBe(texts.length);
  for (const [text, outcome] of callers.records) {
    if (outcome !== "unknown") {
      expect([text, texts.indexOf(text)]).toEqual([text, outcome === "none" ? -1 : outcome]);
    }
  }
}, 180_000);

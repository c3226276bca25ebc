/**
 * Random etcd watches on virtual time, compared with a model. Their clients stall, cancel and ask for progress, while keys
 * are written and a replica restarts. n4 has no replica.
 */
import { expect, spyOn } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { Deframer, frame } from "../../../../../edge/protocols/facades/etcd/grpc.ts";
import * as m from "../../../../../edge/protocols/facades/etcd/messages.ts";
import { decode, type Encodable } from "../../../../../edge/protocols/facades/protobuf.ts";
import type { Exchange } from "../../../../../edge/runtime/serve_rpc.ts";
import { Random } from "../../../../fuzz/random.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { sample } from "../../../../harness/exhaustive.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { bytes, text } from "./kit.ts";

const keys = ["a", "b", "c", "d", "e"];

/** A change of one key. `version` is 0 for a deletion. */
interface Written {
  readonly key: string;
  readonly revision: number;
  readonly version: number;
  readonly previous: number;
}

interface Asked {
  readonly from: string;
  readonly to: string;
  readonly start: number;
  readonly prev_kv: boolean;
  /** The last revision that had been acknowledged when the watch was requested. */
  readonly known: number;
}

/** The client of a Watch stream, in place of a socket. */
class Stream implements Exchange {
  readonly method = "POST";
  readonly path = "/etcdserverpb.Watch/Watch";
  readonly authority = "";
  readonly commonName = null;
  readonly connection = {};
  readonly received: m.WatchResponse[] = [];
  /** The watch with the id n is at n - 1. */
  readonly asked: Asked[] = [];
  /** For each progress request, the last revision that had been acknowledged. */
  readonly progress: number[] = [];
  hasEnded = false;
  #stall: PromiseWithResolvers<void> | null = null;
  #sent = Promise.withResolvers<void>();
  readonly #requests: Uint8Array[] = [];
  readonly #deframer = new Deframer();

  send(request: Encodable<m.WatchRequest>): void {
    this.#requests.push(frame(m.WatchRequest, request));
    this.#sent.resolve();
  }

  stall(isOn: boolean): void {
    if (!isOn) this.#stall?.resolve();
    this.#stall = isOn ? this.#stall ?? Promise.withResolvers() : null;
  }

  get blocked(): object | null {
    return this.#stall;
  }

  header = (name: string): string | undefined => name === "content-type" ? "application/grpc" : undefined;
  address = (): null => null;
  whenClosed(): void {}
  abort = (): void => this.end();
  respond(): void {}
  end = (): void => void (this.hasEnded = true);

  async read(): Promise<Uint8Array> {
    while (this.#requests.length === 0) await (this.#sent = Promise.withResolvers()).promise;
    return this.#requests.shift()!;
  }

  async write(chunk: Uint8Array): Promise<void> {
    this.#deframer.push(chunk);
    for (let one; (one = this.#deframer.take(Infinity)) !== null;) {
      this.received.push(decode(m.WatchResponse, one));
    }
    await this.#stall?.promise;
  }
}

function check({ received, asked, progress, hasEnded }: Stream, history: readonly Written[]): void {
  /** The events that each open watch has yet to get, and the revision of the last one that it got. */
  const open = new Map<bigint, { readonly due: Written[]; last: number }>();
  let reports = 0;
  for (const { header, watch_id, created, canceled, compact_revision, events } of received) {
    const { revision } = header!;
    if (created) {
      const { from, to, start, prev_kv, known } = asked[Number(watch_id) - 1]!;
      if (start === 0) expect(revision).toBeGreaterThanOrEqual(known);
      const due = history
        .filter((one) => one.key >= from && one.key < to && one.revision >= (start || revision + 1))
        .map((one) => ({ ...one, previous: prev_kv ? one.previous : 0 }));
      open.set(watch_id, { due, last: revision });
    } else if (canceled) expect([compact_revision, open.delete(watch_id)]).toEqual([0, true]);
    else if (events.length === 0) {
      if (watch_id === -1n) expect(revision).toBeGreaterThanOrEqual(progress[reports++]!);
      for (const { due, last } of watch_id === -1n ? open.values() : [open.get(watch_id)!]) {
        expect([last <= revision, (due[0]?.revision ?? Infinity) > revision]).toEqual([true, true]);
      }
    } else {
      const watch = open.get(watch_id)!;
      watch.last = revision;
      expect(events.map(({ kv, prev_kv }) => ({
        key: text(kv!.key),
        revision: kv!.mod_revision,
        version: kv!.version,
        previous: prev_kv?.version ?? 0,
      }))).toEqual(watch.due.splice(0, watch.due.findLastIndex((one) => one.revision <= revision) + 1));
    }
  }
  expect([hasEnded, [...open.values()].flatMap(({ due }) => due)]).toEqual([false, []]);
}

slow.test.each(sample(1, [1, 2, 3, 4, 5, 6, 7, 8]))(
  "watches have no gap or repeat, and progress is exact (seed %d)",
  async (seed) => {
    const random = new Random(seed), replicas = ["n1", "n2", "n3"];
    const ports = new Map<number, (exchange: Exchange) => void>();
    const nodes = [...replicas, "n4"].map((name) => ({ name }));
    const groups = [{ name: "main", acceptors: replicas, learners: replicas, keys: [{ from: "" }] }];
    await using cluster = await Cluster.start(parseTopology({ nodes, groups }), {
      durability: "sync",
      delayMs: (from, to) => (from + to + seed) % 4,
      options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
      runtime: (runtime) => ({
        ...runtime,
        serveRpc: (address, serve) => (ports.set(address.port, serve), runtime.serveRpc(address, serve)),
      }),
    });
    const post = (path: string, request: object): Promise<Response> =>
      fetch(`${cluster.node("n1").etcdUrl}/v3/kv/${path}`, { method: "POST", body: JSON.stringify(request) });
    const hasQuorum = async (): Promise<boolean> => (await post("range", { key: "eA==" })).ok;
    await until("a quorum", hasQuorum);
    const streams = [2_372, 2_372, 2_374, 2_374].map((port) => {
      const stream = new Stream();
      ports.get(port)!(stream);
      return stream;
    });
    const history: Written[] = [], versions = new Map<string, number>();
    const known = (): number => history.at(-1)?.revision ?? 0;
    const requestProgress = (stream: Stream): void => {
      stream.progress.push(known());
      stream.send({ progress_request: {} });
    };

    const write = async (): Promise<void> => {
      const changes = keys.filter(() => random.chance(0.3)).map((key) => {
        const previous = versions.get(key) ?? 0;
        return { key, previous, version: previous > 0 && random.chance(0.3) ? 0 : previous + 1 };
      });
      const success = changes.map(({ key, version }) =>
        version === 0
          ? { request_delete_range: { key: btoa(key) } }
          : { request_put: { key: btoa(key), value: "eHh4".repeat(random.pick([1, 1, 12_000])) } }
      );
      const { header } = await (await post("txn", { success })).json() as { header: { revision: string } };
      for (const change of changes) {
        versions.set(change.key, change.version);
        history.push({ ...change, revision: Number(header.revision) });
      }
    };
    const act = (stream: Stream): void => {
      const choice = random.below(10);
      if (choice < 4) {
        const from = random.pick(keys),
          end = random.chance(0.5) ? "" : `${random.pick(keys.slice(keys.indexOf(from)))}~`;
        const start = random.chance(0.4) || history.length === 0
          ? 0
          : random.pick(history.slice(-random.pick([1, 3, 40]))).revision + random.below(2);
        const prev_kv = random.chance(0.5);
        const id = stream.asked.push({ from, to: end || `${from}\0`, start, prev_kv, known: known() });
        const range = { key: bytes(from), range_end: bytes(end) };
        stream.send({
          create_request: {
            ...range,
            start_revision: start,
            prev_kv,
            watch_id: BigInt(id),
            progress_notify: true,
          },
        });
      } else if (choice < 6) {
        stream.send({ cancel_request: { watch_id: BigInt(stream.asked.length - random.below(4)) } });
      } else if (choice < 8) requestProgress(stream);
      else stream.stall(random.chance(0.5));
    };

    for (let step = 0; step < 120; step++) {
      const written = write();
      for (let count = random.below(6); count > 0; count--) {
        await cluster.sleep(random.below(4));
        act(random.pick(streams));
      }
      await written;
      if (step !== 60) continue;
      await cluster.restart(["n3"]);
      await cluster.sleep(5_000);
      await until("a quorum", hasQuorum);
    }
    for (const stream of streams) {
      stream.stall(false);
      requestProgress(stream);
    }
    const isAnswered = ({ received, progress, hasEnded }: Stream): boolean =>
      hasEnded || received.filter(({ watch_id }) => watch_id === -1n).length === progress.length;
    await until("all progress responses", () => streams.every(isAnswered), 3_000);
    for (const stream of streams) check(stream, history);
  },
);

slow.test("streams that stall at large events get them only while the node has room, and are then dropped", async () => {
  let serve!: (exchange: Exchange) => void;
  await using cluster = await Cluster.start(parseTopology({ nodes: [{ name: "n1" }] }), {
    durability: "sync",
    hasPageCache: true,
    options: () => ({ etcd: { host: "127.0.0.1", port: 2_371 } }),
    runtime: (runtime) => ({
      ...runtime,
      resources: { ...runtime.resources, memoryLimit: () => ({ bytes: 32 << 20, source: "container" }) },
      serveRpc: (address, given) => runtime.serveRpc(address, serve = given),
    }),
  });
  await cluster.ready();
  const streams = Array.from({ length: 20 }, (_, n) => {
    const stream = new Stream();
    serve(stream);
    stream.send({ create_request: { key: bytes(`k${n}`) } });
    return stream;
  });
  await until("all watch", () => streams.every(({ received }) => received.length === 1));
  const reading = streams.at(-1)!;
  for (const stream of streams) stream.stall(stream !== reading);
  const written = spyOn(Stream.prototype, "write");
  for (const n of streams.keys()) {
    const body = JSON.stringify({ key: btoa(`k${n}`), value: "eHh4".repeat(70_000) });
    expect((await fetch(`${cluster.node("n1").etcdUrl}/v3/kv/put`, { method: "POST", body })).ok).toBe(true);
  }
  await cluster.sleep(100);
  const servedCount = new Set(written.mock.contexts).size;
  written.mockRestore();
  // Three times 1 MiB, for events of 210 kB and their encodings.
  expect(servedCount).toBe(7);
  await until("the client that reads has its event", () => reading.received.length === 2, 10_000);
  expect([streams[0]!.hasEnded, reading.hasEnded]).toEqual([true, false]);
});

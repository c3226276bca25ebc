/** Simulated HTTP fails like real sockets, so that the client draws the same conclusions from its errors. */
import { expect, test } from "bun:test";
import { neverSent } from "../../edge/requests/failure.ts";
import type { Fetch } from "../../edge/runtime.ts";
import { NodeClock } from "../sim/clocks.ts";
import { Prng } from "../sim/prng.ts";
import type { Buggify } from "./buggify.ts";
import { harmless } from "./datagrams.ts";
import { SimDisk } from "./disk.ts";
import { windowBytes } from "./http_call.ts";
import { Loop } from "./loop.ts";
import { Machine } from "./machine.ts";
import { Network, outside } from "./network.ts";
import { Port } from "./port.ts";

const url = "http://10.0.0.1:4100";

/** One server, a millisecond away from its client. */
class Scene {
  readonly loop = new Loop();
  readonly machine: Machine;
  readonly network: Network;
  readonly port: Port;
  readonly fetch: ReturnType<Network["fetcher"]>;

  constructor(serve: Fetch) {
    const { loop } = this;
    const prng = new Prng(7);
    const buggify = { strikes: () => null } as unknown as Buggify;
    const clock = new NodeClock({ offsetMs: 0, drift: 0, stepMs: 0, stepEveryMs: Infinity }, prng);
    const disk = new SimDisk("n1", { syncMinMs: 0, syncTypicalMs: 0, torn: 0, whole: 0 }, prng, buggify, {
      onSafe: () => {},
    });
    this.machine = new Machine({ id: 1, loop, clock, disk, prng });
    const faults = { delayMinMs: 1, delayTypicalMs: 0, loss: 0, bytesPerMs: 1e9, datagrams: harmless };
    const machines = new Map([[1, this.machine]]);
    this.network = new Network({ loop, prng, faults, machines, buggify, events: { onArrival: () => {} } });
    this.port = new Port(this.machine.begin(), { host: "10.0.0.1", port: 4100 }, { fetch: serve });
    this.fetch = this.network.fetcher();
  }

  async run<T>(act: () => Promise<T>): Promise<T> {
    let isDone = false;
    const result = act().finally(() => isDone = true);
    result.catch(() => {});
    await this.loop.run(Infinity, () => isDone);
    return await result;
  }

  end(how: "power" | "kill"): void {
    this.machine.end();
    this.machine.powered = how === "kill";
    this.network.processEnded(1, how === "power");
  }

  /** Sends a write with a timeout of 100 ms, and describes the result. */
  async write(path: string = "/"): Promise<string> {
    const timeout = new AbortController();
    this.loop.queue.after(100, () => timeout.abort());
    try {
      return await (await this.fetch(url + path, { method: "PUT", body: "x", signal: timeout.signal }))
        .text();
    } catch (error) {
      return `${timeout.signal.aborted ? "silence" : "error"}, ${neverSent(error) ? "not" : "maybe"} sent`;
    }
  }
}

const echo: Fetch = async (request) =>
  new Response(`${request.method} ${request.url} ${await request.text()}`);

test("a request arrives as it was sent, and only the first pays for a handshake", async () => {
  const scene = new Scene(echo);
  await scene.run(async () => {
    expect(await scene.write("/a/../b")).toBe(`PUT ${url}/a/../b x`);
    expect(Math.round(scene.loop.queue.now)).toBe(4);
    await scene.write();
    expect(Math.round(scene.loop.queue.now)).toBe(6);
  });
});

const faults: Record<string, readonly [fault: (scene: Scene) => void, first: string, second: string]> = {
  "a killed process": [(scene) => scene.end("kill"), "error, maybe sent", "error, not sent"],
  "a power loss": [(scene) => scene.end("power"), "silence, maybe sent", "silence, not sent"],
  "a cut path": [(scene) => scene.network.cut(outside, 1), "silence, maybe sent", "silence, not sent"],
  "a pause": [(scene) => scene.machine.paused = true, "silence, maybe sent", "silence, maybe sent"],
  "a closed port": [(scene) => void scene.port.close(), "error, maybe sent", "error, not sent"],
};

test.each(Object.keys(faults))(
  "after %s, a kept connection and a new one fail as real ones do",
  async (name) => {
    const [fault, first, second] = faults[name]!;
    const scene = new Scene(echo);
    await scene.run(async () => {
      await scene.write();
      fault(scene);
      expect([await scene.write(), await scene.write()]).toEqual([first, second]);
    });
  },
);

test("a request that has timed out is still executed when its path is repaired", async () => {
  let served = 0;
  const scene = new Scene(() => new Response(String(++served)));
  await scene.run(async () => {
    await scene.write();
    scene.network.cut(outside, 1);
    await scene.write();
    scene.network.mend(outside, 1);
    await scene.loop.sleep(10);
    expect(served).toBe(2);
  });
});

test("a stream waits for its reader, and ends when the reader leaves", async () => {
  const seen = { written: 0, isCancelled: false, isAborted: false };
  const scene = new Scene(({ signal }) => {
    signal.addEventListener("abort", () => seen.isAborted = true);
    return new Response(
      new ReadableStream({
        pull: (stream) => {
          seen.written++;
          stream.enqueue(new Uint8Array(windowBytes / 4));
        },
        cancel: () => void (seen.isCancelled = true),
      }, { highWaterMark: 0 }),
    );
  });
  await scene.run(async () => {
    const reader = (await scene.fetch(url)).body!.getReader();
    await scene.loop.sleep(100);
    expect(seen).toEqual({ written: 4, isCancelled: false, isAborted: false });
    for (let read = 0; read < 6; read++) await reader.read();
    await reader.cancel();
    await scene.loop.sleep(100);
    expect(seen).toEqual({ written: 8, isCancelled: true, isAborted: true });
  });
});

test("a port that closes gracefully first completes its responses", async () => {
  const scene: Scene = new Scene(async () => {
    void scene.port.close(50);
    await scene.loop.sleep(20);
    return new Response("done");
  });
  await scene.run(async () => {
    expect([await scene.write(), await scene.write()]).toEqual(["done", "error, not sent"]);
  });
});

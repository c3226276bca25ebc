/** Watches that take turns, as in a browser, get their existing entries however slow the link is. */
import { expect } from "bun:test";
import { Connections } from "../../../edge/client/connections.ts";
import { Transport } from "../../../edge/client/transport.ts";
import { remoteWatch } from "../../../edge/client/watch.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { passByFetch, type Send, sendBy } from "../../../edge/requests/send.ts";
import { open } from "../../../mod.ts";
import { freePorts } from "../../harness/ports.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const pass = passByFetch();
const bytesPerSecond = 4_000;

const slowly: Send = async (url, outgoing) => {
  const answer = await sendBy(pass)(url, outgoing);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of answer.chunks()) {
      for (let at = 0; at < chunk.length; at += bytesPerSecond / 4) {
        await elapse(250, "the link is slow");
        outgoing.signal.throwIfAborted();
        yield chunk.subarray(at, at + bytesPerSecond / 4);
      }
    }
  }
  return { ...answer, chunks };
};

class InBrowser extends Transport {
  readonly #connections = new Connections("the node");

  override get connections(): Connections {
    return this.#connections;
  }
}

slow.test("watches get existing entries that take longer than a turn", async () => {
  const [port] = await freePorts(1);
  await using node = await open({ http: { host: "127.0.0.1", port: port! } });
  const keys = Array.from({ length: 20 }, (_, n) => `k${n}`).sort();
  for (const key of keys) await node.kv.put(key, "x".repeat(1_000));
  const transport = new InBrowser({
    platform: globalPlatform,
    urls: [`http://127.0.0.1:${port}`],
    send: slowly,
    pass,
    token: null,
    quietMs: 40_000,
  });
  const seen = Array.from({ length: 6 }, (): string[] => []);
  const watching = Promise.allSettled(seen.map(async (own) => {
    for await (const change of remoteWatch(transport, () => new URLSearchParams({ prefix: "k" }), {})) {
      if (change.kind === "put") own.push(change.entry.key);
    }
  }));
  await elapse(40_000, "each watch has several turns");
  transport.close();
  await watching;
  expect(seen.map((own) => own.sort().join())).toEqual(seen.map(() => keys.join()));
});

/** Many streams on one HTTP/2 connection hang no other call, on any runtime. */
import { expect, test } from "bun:test";
import { connect } from "node:http2";
import { open } from "../../../../mod.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { Running } from "../../../harness/program.ts";
import { denoCommand, nodeCommand, sourceCommand } from "../../../harness/real_cluster.ts";
import { until } from "../../../harness/until.ts";
import { deno, inDeno, output, root } from "../facades/deno/kit.ts";
import { bytes, Client } from "../facades/etcd/kit.ts";
import { Scratch } from "../facades/etcd/programs.ts";

/** With the streams that each accepts of 300. */
const runtimes = {
  Bun: [() => sourceCommand, 224],
  Deno: [() => denoCommand, 168],
  Node: [nodeCommand, 300],
} as const;

for (const [runtime, [commandOf, accepted]] of Object.entries(runtimes)) {
  test(`on ${runtime}, a connection's calls pass its streams, on both ports and for Deno KV`, async () => {
    await using node = await Running.start(["dev", "--port", "0", "--etcd-port", "0"], {
      command: commandOf(),
    });
    const session = connect(node.url);
    await new Promise((resolve) => session.once("remoteSettings", resolve));
    const statusOf = (path: string): Promise<unknown> =>
      new Promise((resolve, reject) => {
        session.request({ ":path": path }).on("response", (head) => resolve(head[":status"])).on(
          "error",
          reject,
        ).resume();
      });
    const statuses = await Promise.all(
      Array.from({ length: 300 }, (_, at) => statusOf(`/v1/watch?key=${at}`)),
    );
    expect(statuses.toSorted()).toEqual(statuses.map((_, at) => at < accepted ? 200 : 429));
    expect(await statusOf("/v1/kv/absent")).toBe(404);
    session.destroy();

    using etcd = new Client(String(node.first["etcd"]));
    const streams = Array.from(
      { length: 1_500 },
      () => etcd.watch().send({ create_request: { key: bytes("a") } }),
    );
    await until("all are created", () => streams.every(({ received }) => received[0]?.created));
    await etcd.put("a", "1");
    await until("all get the put", () => streams.every(({ received }) => received[1]?.events.length === 1));
    if (runtime === "Bun") {
      for (const { raw } of streams) raw.close(8);
      await Promise.all(streams.map(({ status }) => status));
      await etcd.put("a", "2");
    }

    const seen = await inDeno(`
      const kv = await Deno.openKv("${node.url}/v1/deno/app");
      const readers = Array.from({ length: 300 }, (_, n) => kv.watch([["user", n]]).getReader());
      const values = async () => (await Promise.all(readers.map((reader) => reader.read()))).map(({ value }) => value[0].value);
      const before = await values();
      await readers.reduce((all, _, n) => all.set(["user", n], n), kv.atomic()).commit();
      console.log(before.every((value) => value === null), (await values()).every((value, n) => value === n));
      Deno.exit(0);`);
    expect(seen).toBe("true true");
  }, 120_000);
}

needs("openssl", [Bun.which("openssl")].every(Boolean))(
  "the library on Deno has room for 300 watches over TLS",
  async () => {
    using scratch = new Scratch();
    const { cert, key, ca } = scratch.certificate("server");
    await using node = await open({ http: { host: "127.0.0.1", port: 0 }, tls: { cert, key } });
    const program = `
    const { open } = await import("${root}/mod.ts");
    const { kv } = await open("${node.url}", { ca: Deno.readTextFileSync("${ca}") });
    const watches = Array.from({ length: 300 }, () => kv.watch({ key: "a" })[Symbol.asyncIterator]());
    const kinds = async () => [...new Set((await Promise.all(watches.map((one) => one.next()))).map(({ value }) => value.kind))];
    const first = await kinds();
    await kv.put("a", "1");
    console.log([...first, ...await kinds()].join());
    Deno.exit(0);`;
    expect(await output([deno, "eval", program])).toBe("caught-up,put");
  },
);

/** `open` starts the node that the program meant, or refuses. */
import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { checkedOptions } from "../../edge/node/check_options.ts";
import type { LocalCarillon, NodeOptions } from "../../edge/node/options.ts";
import { openShared } from "../../edge/node/shared_nodes.ts";
import { open } from "../../mod.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const local = { host: "127.0.0.1", port: 0 };
const anywhere = { host: "0.0.0.0", port: 0 };

test.each<[unknown[], string]>([
  [[undefined], "open(undefined): is an environment variable unset?"],
  [[undefined, { token: "t" }], "open(undefined)"],
  [[null], "open(null)"],
  [[""], "not an http:// or https:// URL"],
  [[[undefined]], "not an http:// or https:// URL"],
  [[false], "expects an object"],
  [[Promise.resolve("http://localhost")], "expects an object"],
  [[{ url: "http://localhost" }], "open(url)"],
  [[{ path: "./kept" }], 'did you mean "data"?'],
  [[{ data: undefined }], 'or durability: "memory"'],
  [[{ data: "" }], 'got data: ""'],
  [[{ data: "http://localhost:4100" }], "call open(url)"],
  [[{ data: new URL("file:///kept") }], "the path of a directory as text"],
  [[{ durability: undefined }], "got durability: undefined"],
  [[{}, { token: "t" }], "the second argument"],
  [[{ token: undefined }], "got token: undefined"],
  [[{ token: "undefined" }], "looks like a placeholder"],
  [[{ http: local, tls: undefined }], "got tls: undefined"],
  [[{ topology: undefined }], "got topology: undefined"],
  [[{ hosts: ["a.example"] }], "no effect without http"],
  [[{ http: local, hosts: ["*.example"] }], "no wildcards"],
  [[{ origins: ["https://*.com"] }], "a domain must follow the wildcard"],
  [[{ clusterId: "ab".repeat(16) }], "no effect without data"],
  [[{ http: anywhere }], "set the option token, listen on 127.0.0.1, or pass insecure: true"],
  [[{ http: anywhere, insecure: "false" }], "must be true or false"],
  [[{ etcd: anywhere, plaintext: true }], "the option etcd 0.0.0.0:0: any client"],
  [[{ http: anywhere, token: "t" }], "pass plaintext: true"],
])("open with %j is refused", async (args, advice) => {
  const error = await (open as (...args: unknown[]) => Promise<unknown>)(...args).catch((error) => error);
  expect(error).toMatchObject({ code: "config", message: expect.stringContaining(advice) });
});

test("the advice of those refusals is accepted", () => {
  const accepted = [
    { data: undefined, durability: "memory" },
    { data: "./data", durability: undefined },
    { http: anywhere, insecure: true },
    { http: anywhere, token: ["t"], plaintext: true },
    { http: anywhere, token: ["t"], tls: { cert: "c", key: "k" } },
  ];
  expect<unknown>(accepted.map((options) => checkedOptions([options]))).toEqual(accepted);
  expect(checkedOptions([Object.create({ data: "./data" })])).toEqual({ data: "./data" });
});

test("a URL object connects", async () => {
  await using node = await open({ http: local });
  await node.kv.put("a", "1");
  for (const target of [new URL(node.url!), [new URL(node.url!)]]) {
    await using client = await open(target);
    expect((await client.kv.get("a"))?.text()).toBe("1");
  }
});

test.each(["memory", "sync"] as const)("%s: what no callback receives is printed", async (durability) => {
  const data = mkdtempSync(join(tmpdir(), "carillon-open-"));
  const printedWith = async (callbacks: NodeOptions): Promise<string[]> => {
    using warn = spyOn(console, "warn").mockImplementation(() => {});
    const start = ({ onNotice, onCrash }: NodeOptions): Promise<LocalCarillon> => {
      onNotice!("Cannot continue: EIO");
      onCrash!(new Error("EIO"));
      return Promise.resolve({ close: () => Promise.resolve() } as LocalCarillon);
    };
    await (await openShared({ data, durability, ...callbacks }, { start, handleOf: (_, close) => close }))();
    return warn.mock.calls.flat();
  };
  expect(await printedWith({})).toEqual(["carillon: Cannot continue: EIO"]);
  expect(await printedWith({ onNotice() {} })).toEqual(["carillon: The node has closed: EIO"]);
  expect(await printedWith({ onNotice() {}, onCrash() {} })).toEqual([]);
  rmSync(data, { recursive: true });
});

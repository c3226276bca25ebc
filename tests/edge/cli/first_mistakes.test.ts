/** The mistakes of a newcomer's first hour. Each test follows the advice that it gets, and ends with what was meant. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { CarillonError } from "../../../core/errors.ts";
import { failedStart } from "../../../edge/cli/demo/controls.ts";
import { layOut, portsFrom } from "../../../edge/cli/demo/layout.ts";
import { Messages } from "../../../edge/cli/demo/messages.ts";
import { Users } from "../../../edge/cli/demo/users.ts";
import { failureOf } from "../../../edge/cli/failure.ts";
import { type Ended, Running, runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { inRealTime, onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

let node: Running;
beforeAll(async () => void (node = await Running.start(["dev", "--port", "0"])));
afterAll(() => node[Symbol.asyncDispose]());

const carillon = (line: string): Promise<Ended> =>
  runProgram(line.split(" "), { env: { CARILLON_URL: node.url } });
const nextOf = ({ stderr }: Ended): string => /try: carillon (.*)/.exec(stderr)![1]!;
const exampleIn = (text: string): string => /\(example: (.*)\)$/.exec(text)![1]!;
const ask = (method: string, path: string, body?: string, headers = {}): Promise<Response> =>
  fetch(node.url + path, { method, body: body ?? null, headers });
const detailOf = async (response: Promise<Response>): Promise<string> =>
  (await (await response).json()).detail;

test("a message to a topic leads to the group, and --from to --after", async () => {
  const sent = await carillon(`multicast send chat hello --url ${node.url}`);
  const why = 'Cannot find group "chat": it does not exist; groups are not topics, and this cluster has main';
  expect([sent.code, sent.stderr]).toEqual([
    3,
    `✗ ${why}\n  try: carillon multicast send main hello --url ${node.url}\n`,
  ]);
  expect((await carillon(nextOf(sent))).code).toBe(0);
  expect(nextOf(await carillon("multicast listen chat,mian"))).toBe("multicast listen main");
  expect(await detailOf(ask("POST", "/v1/multicast?groups=chat", "hello"))).toBe(why);
  expect(await detailOf(ask("GET", "/v1/deliveries?groups=chat"))).toBe(why);

  const [advice] = /--after start/.exec((await carillon("multicast listen main --from 0")).stderr)!;
  expect((await carillon(`multicast listen main ${advice} --count 1`)).stdout).toBe("hello\n");
});

test("the advised multicast keeps the flags, and a value that looks like one", async () => {
  const sent = nextOf(await carillon("multicast send chat --type text/plain -- -5"));
  expect([sent, (await carillon(sent)).code]).toEqual(["multicast send main --type text/plain -- -5", 0]);
  expect(nextOf(await carillon("multicast listen chat --after start -n 1"))).toBe(
    "multicast listen main --after start --count 1",
  );
});

test("of several groups, only one with a similar name is advised", () => {
  const error = new CarillonError("not-found", "Cannot find group", { facts: { groups: ["fra", "iad"] } });
  const after = (groups: string): string => failureOf(error, ["multicast", "send"], [groups, "hi"]).next;
  expect([after("fra,ida"), after("fra,virginia")]).toEqual([
    "carillon multicast send 'fra,iad' hi",
    "carillon status   (lists the groups)",
  ]);
});

test("from=0 leads to after=0, and that to after=start", async () => {
  await ask("POST", "/v1/multicast?groups=main", "hello");
  const listen = (query: string): Promise<Response> =>
    ask("GET", `/v1/deliveries?groups=main&limit=1&${query}`);
  const [, name] = /did you mean "(\w+)"/.exec(await detailOf(listen("from=0")))!;
  const [, value] = /use "(\w+)"$/.exec(await detailOf(listen(`${name}=0`)))!;
  expect(await (await listen(`${name}=${value}`)).text()).toContain('"kind":"message"');
  expect((await carillon("multicast listen main --after 0")).stderr).toContain('use "start"');
});

test("after an npm script of the checkout, the advice is one too", async () => {
  const after = async (npm_package_name: string): Promise<string> => {
    const env = { CARILLON_URL: node.url, npm_package_name, npm_lifecycle_event: "start" };
    return (await runProgram(["multicast", "send", "chat", "hi"], { env })).stderr.split("try: ")[1]!;
  };
  expect([await after("@carillon/carillon"), await after("shop")]).toEqual([
    "npm start -- multicast send main hi\n",
    "carillon multicast send main hi\n",
  ]);
});

test.each([
  ["dev --listen.http 127.0.0.1:0", "use --port PORT, and --host HOST for another address"],
  ["dev --listen.etcd=127.0.0.1:0", "use --etcd-port PORT"],
  ["dev --durability async", "use --durability.ack"],
  ["dev --node.name a", 'it belongs to "carillon start", which runs a node with a configuration'],
  ["dev -c a.toml", 'it belongs to "carillon start", which runs a node with a configuration'],
  ["dev --listen.host a", "did you mean --listen.hosts?"],
  ["demo --listen.http :1", "use --port PORT"],
  ["kv watch a --since 1h", "use --after WHEN"],
  ["log tail a --after 3", "use --from OFFSET"],
])("%s names the flag that was meant", async (line, advice) => {
  const { code, stderr } = await carillon(line);
  expect([code, stderr.split("\n")[0]!.split("there is no such flag; ")[1]]).toEqual([2, advice]);
});

test("dev starts with the flags that it advises", async () => {
  await using other = await Running.start(
    "dev --port 0 --host 127.0.0.1 --etcd-port 0 --durability.ack memory".split(" "),
  );
  expect((await fetch(`${other.url}/readyz`)).status).toBe(200);
});

test("queue add leads to log append", async () => {
  const next = nextOf(await carillon("queue add jobs one"));
  expect([next, (await carillon(next)).code]).toEqual(["log append --help", 0]);
});

test.each([
  ["PUT", "/v1/kv/a?ttl=5", "/v1/kv/a"],
  ["PUT", "/v1/kv/b?ttlMs=5000", "/v1/kv/b"],
  ["POST", "/v1/increment?key=c&expires_in=5", "/v1/increment?key=c"],
])("%s %s leads to an entry that expires", async (method, wrong, path) => {
  const [, name, value] = /such as (\S+): (\d+)$/.exec(await detailOf(ask(method, wrong, "")))!;
  expect((await ask(method, path, "", { [name!]: value })).ok).toBe(true);
  const { stdout } = await carillon(`kv get ${path.at(-1)} --json`);
  expect(JSON.parse(stdout).expiresAtMs).toBeNumber();
});

test("other parameters that are headers, and a TTL where there is none, are explained", async () => {
  expect(await detailOf(ask("PUT", "/v1/kv/a?idempotencyKey=1", ""))).toEndWith("header Idempotency-Key");
  expect(await detailOf(ask("GET", "/v1/kv/a?ifNoneMatch=1"))).toEndWith("header If-None-Match");
  expect(await detailOf(ask("POST", "/v1/txn?ttl=5", "{}"))).toContain('the field "ttl" of an operation');
  expect(await detailOf(ask("PUT", "/v1/logs/a?ttl=5"))).toContain("logs have a retention");
});

test.each(["put", "delete", "deleteRange", "add", "sum", "min", "max", "append", "cancel", "get", "list"])(
  "an invalid %s in a transaction gets an example that commits",
  async (verb) => {
    await ask("PUT", "/v1/logs/LOG");
    const commit = (operation: string): Promise<Response> => ask("POST", "/v1/txn", `{"ops":[${operation}]}`);
    for (const wrong of [`{"op":"${verb}","key":"a"}`, `{"${verb}":1}`]) {
      const example = exampleIn(await detailOf(commit(wrong)));
      expect([example.startsWith(`{"${verb}":`), (await commit(example)).status]).toEqual([true, 200]);
    }
  },
);

test.each(['{"op":"put"}', '[{"op":"put"}]'])("so does the body %s", async (wrong) => {
  const example = exampleIn(await detailOf(ask("POST", "/v1/txn", wrong)));
  expect((await ask("POST", "/v1/txn", example)).status).toBe(200);
});

test("so do an invalid check, and an invalid call of a batch", async () => {
  await ask("DELETE", "/v1/kv/KEY");
  const check = (one: string): Promise<Response> =>
    ask("POST", "/v1/txn", `{"checks":[${one}],"ops":[{"get":"a"}]}`);
  expect((await check(exampleIn(await detailOf(check('{"exists":"a"}'))))).status).toBe(200);
  const call = async (one: string) => await (await ask("POST", "/v1/batch", `{"calls":[${one}]}`)).json();
  const refused = await call('{"op":"put","key":"a"}');
  expect(await call(exampleIn((refused.error ?? refused).detail))).toMatchObject({
    version: expect.any(String),
  });
});

test.each([
  [true, "nodes are still starting. Send it again in a moment."],
  [false, "fra, iad are down, so no group receives it. Repair the demo."],
])("a demo without running nodes (starting: %p) says why it refuses a message", async (isStarting, why) => {
  const regions = ["fra", "iad"];
  const layout = layOut({ regions, nodesPerRegion: 1, ports: portsFrom(4_100, 2, 1), roundTrips: new Map() });
  const messages = new Messages(layout, new Users(layout, () => []), () => [], () => isStarting);
  expect((await messages.send(regions, "hi")).report).toBe(`Refused “hi” to fra, iad: ${why}`);
});

function afterSlowStart(regions: readonly string[], nodesPerRegion: number): string {
  const ports = portsFrom(4_100, regions.length, nodesPerRegion);
  const layout = layOut({ regions, nodesPerRegion, ports, roundTrips: new Map() });
  const error = new CarillonError(
    "timeout",
    "Cannot wait any longer for node fra-1: it is not listening yet",
  );
  return failureOf(failedStart(error, layout), ["demo"]).next.split("   ")[0]!;
}

test("a demo that gives up advises a smaller one", () => {
  expect([afterSlowStart(["fra", "iad", "sin"], 3), afterSlowStart(["fra", "iad", "sin"], 1)]).toEqual([
    "carillon demo --regions fra,iad,sin --nodes-per-region 1",
    "carillon demo --regions fra,iad --nodes-per-region 1",
  ]);
});

slow.test(
  "the smaller demo starts",
  inRealTime(async () => {
    await using demo = await Running.start([
      ...afterSlowStart(["fra"], 3).split(" ").slice(1),
      "--port",
      "0",
    ]);
    expect((await fetch(`${demo.url}/readyz`)).status).toBe(200);
  }),
  60_000,
);

slow.test(
  "the manual's commands import mod.ts from a folder beside the checkout",
  inRealTime(async () => {
    const root = join(import.meta.dir, "../../..");
    const guide = await readFile(join(root, "docs/building/library.md"), "utf8");
    const commands = [...guide.matchAll(/`((?:bun|deno) [^`]*main\.ts)`/g)].map((match) =>
      match[1]!.split(" ")
    );
    expect(commands.map(([runtime]) => runtime)).toEqual(["bun", "deno"]);
    const folder = await mkdtemp(join(tmpdir(), "carillon-beside-"));
    try {
      const cwd = join(folder, "app");
      await symlink(root, join(folder, "carillon"));
      await mkdir(cwd);
      await writeFile(
        join(cwd, "main.ts"),
        `import { open } from "../carillon/mod.ts";
        await using carillon = await open();
        await carillon.kv.put("a", "stored");
        console.log((await carillon.kv.get("a"))?.text());`,
      );
      for (const [runtime, ...rest] of commands) {
        const child = Bun.spawn([join(root, "node_modules/.bin", runtime!), ...rest], {
          cwd,
          stderr: "inherit",
        });
        expect([await new Response(child.stdout).text(), await child.exited]).toEqual(["stored\n", 0]);
      }
    } finally {
      await rm(folder, { recursive: true });
    }
  }),
  60_000,
);

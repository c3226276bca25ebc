/** `dev`, `start` and the health check, with the variables of the container image. */
import { expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Call } from "../../../edge/cli/command.ts";
import { tokenOf } from "../../../edge/cli/connect.ts";
import { dockerfile } from "../../../edge/cli/deploy/image.ts";
import { readyFileVariable } from "../../../edge/cli/node/in_image.ts";
import { Running, runProgram, Started } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

const text = dockerfile({ image: null, isTls: true });

/** The image's variables, with its paths in a temporary directory. */
function image(): Disposable & { readonly env: Record<string, string>; readonly readyFile: string } {
  const root = mkdtempSync(join(tmpdir(), "carillon-image-"));
  const assignments = [...text.matchAll(/^(?:ENV| {3}) (\w+)=(\S+)/gm)];
  const env = Object.fromEntries(
    assignments.map(([, name, value]) => [name!, value!.replace(/^\/.*\//, `${root}/`)]),
  );
  return {
    env,
    readyFile: env[readyFileVariable]!,
    [Symbol.dispose]: () => rmSync(root, { recursive: true }),
  };
}

/** The node writes the file in the background, so it may answer requests before the file exists. */
function isHealthy(readyFile: string): boolean {
  return existsSync(readyFile) && Number(readFileSync(readyFile, "utf8")) > 0;
}

async function statusOfPut(url: string, token?: unknown): Promise<number> {
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` };
  return (await fetch(`${url}/v1/kv/k`, { method: "PUT", body: "v", headers })).status;
}

test("dev prints a command that works, and refuses requests without its token", async () => {
  using container = image();
  using node = new Started(["dev", "--port", "0"], container);
  await until("the banner", () => node.printed.stdout.includes("ready in"));
  const [, token, address] = /curl -H "Authorization: Bearer (\S+)" -X PUT (127\S+?)\//.exec(
    node.printed.stdout,
  )!;
  const url = `http://${address}`;
  expect([await statusOfPut(url), await statusOfPut(url, token), node.printed.stderr]).toEqual([
    401,
    201,
    "",
  ]);
  await until("the node is healthy", () => isHealthy(container.readyFile));
});

test("commands in the container use the generated token, but only for its own node", async () => {
  using container = image();
  await using node = await Running.start(["dev", "--port", "0"], container);
  expect((await runProgram(["kv", "put", "k", "v", "--url", node.url], container)).code).toBe(0);
  const { stderr } = await runProgram(["kv", "get", "k", "--url", node.url]);
  expect(stderr).toContain("Cannot authenticate");
  const tokenFor = (url: string): string | undefined =>
    tokenOf({ environment: { ...container.env, CARILLON_URL: url }, text() {} } as unknown as Call);
  expect([node.url, "http://other.example:4100"].map(tokenFor)).toEqual([
    String(node.first["token"]),
    undefined,
  ]);
});

test.each([
  [["--token", "mine"], false, 401],
  [["--insecure"], true, 401],
  [["--host", "0.0.0.0"], true, 401],
  [["--host", "0.0.0.0", "--insecure"], false, 201],
  [["--host", "127.0.0.1"], false, 201],
])("dev %j generates a token: %p", async (flags, generates, status) => {
  using container = image();
  await using node = await Running.start(["dev", "--port", "0", ...flags], container);
  expect(["token" in node.first, await statusOfPut(node.url)]).toEqual([generates, status]);
});

test("without a configuration, start fails and names the command for a first try", async () => {
  using container = image();
  const { code, stderr } = await runProgram(["start"], container);
  expect(code).toBe(2);
  expect(stderr).toEndWith("try: docker run -p 127.0.0.1:4100:4100 IMAGE dev\n");
});

test("start reports its readiness", async () => {
  using container = image();
  writeFileSync(container.env["CARILLON_CONFIG"]!, '[listen]\nhttp = "127.0.0.1:0"\n');
  await using _node = await Running.start(["start"], container);
  await until("the node is healthy", () => isHealthy(container.readyFile));
});

test.skipIf(process.platform !== "linux")("the health check needs no program, and a recent report", () => {
  using container = image();
  const [, ...words] = JSON.parse(/^ {2}CMD (.*)/m.exec(text)![1]!);
  const codes = [Date.now(), Date.now() - 60_000, 0].map((ms) => {
    writeFileSync(container.readyFile, `${Math.floor(ms / 1_000)}\n`);
    return Bun.spawnSync(["/bin/bash", ...words], { env: { ...container.env, PATH: "/none" } })
      .exitCode;
  });
  expect(codes).toEqual([0, 1, 1]);
});

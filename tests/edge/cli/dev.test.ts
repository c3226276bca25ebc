/** `carillon dev` serves local pages, and takes the settings that messages name. */
import { expect, test } from "bun:test";
import { Running, runProgram } from "../../harness/program.ts";
import { onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

const dev = ["dev", "--port", "0"];
const local = [
  "http://localhost:5173",
  "https://localhost",
  "http://app.localhost:3000",
  "http://127.0.0.1:8080",
  "http://[::1]:5173",
];
const others = ["https://app.example", "http://localhost.example:5173", "http://mylocalhost:5173", "null"];

async function allowedBy({ first }: Running): Promise<string[]> {
  const allowed: string[] = [];
  for (const origin of [...local, ...others]) {
    const { ok, headers } = await fetch(`${first.url}/v1/kv?prefix=`, { headers: { origin } });
    expect(headers.get("access-control-allow-origin")).toBe(ok ? origin : null);
    if (ok) allowed.push(origin);
  }
  return allowed;
}

test("only pages on this machine are allowed, whatever the variables of another node say", async () => {
  await using node = await Running.start(dev, { env: { CARILLON_LISTEN_ORIGINS: "https://app.example" } });
  expect(await allowedBy(node)).toEqual(local);
});

test("--listen.origins replaces them", async () => {
  await using node = await Running.start([
    ...dev,
    "--listen.origins",
    "https://app.example,http://localhost:*",
  ]);
  expect(await allowedBy(node)).toEqual(["http://localhost:5173", "https://app.example"]);
});

test("other settings apply", async () => {
  const flags = ["--store.valueKb", "1536", "--listen.token", "env:SECRET"];
  await using node = await Running.start([...dev, ...flags], { env: { SECRET: "s3cret" } });
  const put = async (token: string, bytes: number): Promise<number> => {
    const init = { method: "PUT", body: "x".repeat(bytes), headers: { authorization: `Bearer ${token}` } };
    return (await fetch(`${node.first.url}/v1/kv/k`, init)).status;
  };
  expect([await put("wrong", 1), await put("s3cret", 1_100_000)]).toEqual([401, 201]);
});

test("a setting cannot be given under both of its names", async () => {
  const { code, stderr } = await runProgram([...dev, "--token", "a", "--listen.token", "b"]);
  expect([code, stderr]).toEqual([2, expect.stringContaining("are the same setting")]);
});

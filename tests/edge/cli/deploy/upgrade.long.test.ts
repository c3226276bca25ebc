/** The order in which up.sh restarts nodes. In place of Fly it finds a program of the test. */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { deployed, newFolder, runHere } from "./kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** A program for PATH. */
function program(bin: string, name: string, script: string): void {
  mkdirSync(bin, { recursive: true });
  writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
}

/** By platform: the program that its up.sh calls. */
const programs: Readonly<Record<string, readonly [name: string, script: string]>> = {
  fly: [
    "fly",
    `case $1 in
      ssh) nodes status "\${5##*-}" ;;
      deploy) nodes up "\${3##*-}" ;;
      machine) echo '[{"id": "1"}]' ;;
    esac`,
  ],
};

/**
 * Runs up.sh, and returns what has happened to the nodes. `nodes`: those that run, and how often each responds
 * before it is ready.
 */
async function upgraded(
  platform: string,
  nodes: Readonly<Record<string, number>>,
  ...args: string[]
): Promise<string[]> {
  const folder = join(root, `${platform}-${Object.values(nodes).join("-")}-${args.join("-")}`);
  const [bin, state] = [join(folder, "bin"), join(folder, "state")];
  mkdirSync(state, { recursive: true });
  await deployed(folder, [platform, "--nodes", "a,b,c", "--regions", "fra"]);
  program(bin, ...programs[platform]!);
  program(bin, "sleep", "");
  program(bin, "nodes", readFileSync(join(import.meta.dir, "nodes.sh"), "utf8"));
  for (const [name, left] of Object.entries(nodes)) writeFileSync(join(state, `node-${name}`), String(left));
  runHere(["sh", "up.sh", ...args], {
    cwd: join(folder, "deploy", platform),
    bin,
    env: { STATE: state },
  });
  return readFileSync(join(state, "log"), "utf8").trim().split("\n");
}

describe.each(Object.keys(programs))("%s", (platform) => {
  test("all nodes start together if none is serving", async () => {
    const log = await upgraded(platform, {});
    expect(log.slice(0, 3)).toEqual(["up a", "up b", "up c"]);
    expect(log.slice(3).sort()).toEqual(["ready a", "ready b", "ready c"]);
  });

  test("a node stops only when all others are ready, also one that was not ready before", async () => {
    const oneByOne = ["up a", "ready a", "up b", "ready b"];
    expect(await upgraded(platform, { a: 0, b: 0, c: 0 })).toEqual([...oneByOne, "up c", "ready c"]);
    expect(await upgraded(platform, { a: 0 })).toEqual([
      ...["up b", "ready b", "up c", "ready c"],
      ...["up a", "ready a"],
    ]);
    // It runs and reaches the others, so it counts as connected all the time.
    expect(await upgraded(platform, { a: 0, b: 0, c: 9 })).toEqual(["up c", "ready c", ...oneByOne]);
  });

  test("for some nodes only", async () => {
    expect(await upgraded(platform, { a: 0, b: 0, c: 0 }, "b")).toEqual(["up b", "ready b"]);
  });
});

test("fly: the first run creates apps and waits for no node; the next one deploys node by node", async () => {
  await deployed(root, ["fly", "--name", "orders", "--nodes", "a,b,c", "--regions", "fra"]);
  const [cwd, bin] = [join(root, "deploy/fly"), join(root, "fly")];
  // It knows apps that were created before, and writes down what it is asked to do.
  program(
    bin,
    "fly",
    `case $1 in
      machine) [ -e "$STATE/$4" ] && echo '[{"id": "1"}]' || exit 1 ;;
      status) exit 1 ;;
      ssh) [ -e "$STATE/$5" ] && echo '{"nodes":[],"notReady":[]}' || exit 1 ;;
      apps) touch "$STATE/$3"; echo "$@" >> "$STATE/log" ;;
      *) echo "$@" >> "$STATE/log" ;;
    esac`,
  );
  const up = (): string[] => {
    rmSync(join(bin, "log"), { force: true });
    runHere(["sh", "up.sh"], { cwd, bin, env: { STATE: bin } });
    return readFileSync(join(bin, "log"), "utf8").trim().split("\n");
  };
  const certificate = (node: string): string[] =>
    ["CERT", "KEY", "CA"].map((part) => `secrets set --app orders-${node} --stage TLS_${part}=-`);
  const first = up();
  expect(first.length).toBe(21);
  expect(first.slice(0, 7)).toEqual([
    "apps create orders-a",
    "secrets import --app orders-a --stage",
    "secrets set --app orders-a --stage NODE_KEY=-",
    ...certificate("a"),
    "deploy --app orders-a --config a.toml --ha=false --strategy immediate",
  ]);
  expect(up()).toEqual(
    ["a", "b", "c"].flatMap((
      node,
    ) => [...certificate(node), `deploy --app orders-${node} --config ${node}.toml --ha=false`]),
  );
});

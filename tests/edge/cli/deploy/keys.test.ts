/**
 * A node gets its key from the secrets at its first start only. Later the key in its volume may be the only copy of a
 * changed one.
 */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { keepKey } from "../../../../edge/cli/deploy/image.ts";
import { deployed, newFolder, runHere } from "./kit.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** Writes the files for one node, and returns one of them. */
async function written(platform: string, file: string): Promise<string> {
  await deployed(root, [platform, "--nodes", "a", "--regions", "fra"]);
  return readFileSync(join(root, "deploy", platform, file), "utf8");
}

/** Runs a script twice, with another key in between. Returns the keys of the volume after each run. */
function keysAfter(
  name: string,
  script: string,
  options: { readonly bin?: string; readonly env?: Readonly<Record<string, string>> } = {},
): string[] {
  const volume = join(root, `${name}-volume`);
  const key = join(volume, "node.key");
  mkdirSync(volume);
  const run = (): string => {
    runHere(["bash", "-c", script.replaceAll("/var/lib/carillon", volume)], {
      ...options,
      cwd: root,
      input: "first\n",
    });
    return readFileSync(key, "utf8");
  };
  const first = run();
  writeFileSync(key, "changed\n");
  return [first, run()];
}

test("docker and compose", () => {
  expect(keysAfter("containers", keepKey)).toEqual(["first\n", "changed\n"]);
});

test("kubernetes", async () => {
  const documents = Bun.YAML.parse(await written("kubernetes", "nodes.yaml")) as {
    kind: string;
    spec: { template: { spec: { initContainers: { command: string[] }[] } } };
  }[];
  const { spec } = documents.find(({ kind }) => kind === "StatefulSet")!.spec.template;
  const [shell, flag, script] = spec.initContainers[0]!.command;
  expect([shell, flag]).toEqual(["sh", "-c"]);
  writeFileSync(join(root, "carillon-0.key"), "first\n");
  expect(
    keysAfter("kubernetes", script!.replaceAll("/run/secrets/carillon", root), {
      env: { CARILLON_NODE_NAME: "carillon-0" },
    }),
  ).toEqual(["first\n", "changed\n"]);
});

test("fly", async () => {
  const script = await written("fly", "start.sh");
  const bin = join(root, "bin");
  mkdirSync(bin);
  // The users of the image do not exist here.
  for (const name of ["chown", "setpriv"]) writeFileSync(join(bin, name), "#!/bin/sh\n", { mode: 0o755 });
  expect(keysAfter("fly", script, { bin, env: { NODE_KEY: "first", TLS_CERT: "", TLS_KEY: "", TLS_CA: "" } }))
    .toEqual(["first\n", "changed\n"]);
});

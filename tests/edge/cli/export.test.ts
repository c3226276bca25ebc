/** carillon config export prints a file that would bootstrap the same cluster. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { loadConfig } from "../../../edge/config.ts";
import { Running, runProgram } from "../../harness/program.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const folder = mkdtempSync(join(tmpdir(), "carillon-export-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function clusterOf(text: string): Topology {
  const { topology } = loadConfig({
    file: { path: "carillon.toml", text },
    environment: {},
    flags: new Map([["node.name", "n1"]]),
    hostName: "box",
    readSecret: () => "",
  });
  return parseTopology(topology);
}

const written = `
[cluster]
name = "orders"
merge = "rr"
turn = 4

[[nodes]]
name = "n1"
id = 3
region = "fra"

[groups.eu]
keys = [{ to = "a\\u007f" }, { from = "x \\"y\\"" }]
shape = "ring"
leadMs = 2.5

[groups."us.east"]
id = 7

[groups.world]
spans = ["eu", "us.east"]
`;

test("the exported file is equivalent to the original, and `config check` accepts it", async () => {
  const file = join(folder, "carillon.toml");
  writeFileSync(file, written);
  const own = ["--node.name", "n1", "--node.data", join(folder, "n1"), "--listen.http", "127.0.0.1:0"];
  await using node = await Running.start(["start", "--config", file, ...own]);
  const url = String(node.first["http"]);
  const { stdout } = await runProgram(["config", "export", "--url", url]);
  expect(clusterOf(stdout)).toEqual(clusterOf(written));
  const exported = join(folder, "exported.toml");
  writeFileSync(exported, stdout);
  expect((await runProgram(["config", "check", "--config", exported, ...own])).code).toBe(0);
});

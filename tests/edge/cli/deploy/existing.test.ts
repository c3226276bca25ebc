/** carillon deploy for a cluster that has a configuration file already. */
import { afterAll, expect, test } from "bun:test";
import { appendFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { loadAsNode } from "../../../../edge/cli/deploy/cluster.ts";
import { portOf } from "../../../../edge/cli/deploy/platform.ts";
import { parseToml } from "../../../../edge/config/toml.ts";
import { deployment, newFolder } from "./kit.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** A folder with a configuration file of one node. */
function folderWith(
  name: string,
  { node = "", sections = "" }: { node?: string; sections?: string },
): string {
  const folder = join(root, name);
  mkdirSync(folder);
  writeFileSync(
    join(folder, "carillon.toml"),
    `${sections}\n[[nodes]]\nname = "fra-1"\nlink = "fra-1.internal:4101"\n${node}\n`,
  );
  return folder;
}

test("an edited generated configuration takes precedence, even with --force, unless another is named", async () => {
  const folder = folderWith("changed", {});
  const written = join(folder, "deploy/compose/carillon.toml");
  await deployment(folder, ["compose"]);
  const before = readFileSync(written, "utf8");
  appendFileSync(written, "# mine\n");
  writeFileSync(join(folder, "deploy/compose/compose.yaml"), "mine");
  const { notes } = await deployment(folder, ["compose", "--force"]);
  expect(readFileSync(written, "utf8")).toBe(`${before}# mine\n`);
  expect(readFileSync(join(folder, "deploy/compose/compose.yaml"), "utf8")).toContain("fra-1");
  expect(notes).toEqual([
    expect.stringContaining("\n    - mine\n"),
    expect.stringContaining("the replaced files are in"),
    expect.stringContaining("use --config carillon.toml --force"),
    expect.stringContaining("--tls --force"),
  ]);
  // Under whatever name: it is the same file.
  await deployment(folder, ["compose", "--force", "--config", written]);
  expect(readFileSync(written, "utf8")).toBe(`${before}# mine\n`);

  await deployment(folder, ["compose", "--force", "--config", "carillon.toml"]);
  expect(readFileSync(written, "utf8")).toBe(before);
  appendFileSync(written, "# mine\n");
  await deployment(folder, ["compose", "--force"], { CARILLON_CONFIG: "carillon.toml" });
  expect(readFileSync(written, "utf8")).toBe(before);
});

test("a note explains where to move the data of existing nodes", async () => {
  const folder = folderWith("data", { sections: '[node]\ndata = "/srv/carillon"' });
  const about = async (platform: string): Promise<string[]> =>
    (await deployment(folder, [platform])).notes.filter((note) => /start empty/.test(note));
  expect(await about("systemd")).toEqual([
    "if fra-1 has run before, stop it and move its data directory /srv/carillon to /var/lib/carillon/fra-1, or it will start empty",
  ]);
  expect(await about("docker")).toEqual([expect.stringContaining("in the volume carillon-fra-1")]);
  expect(await about("compose")).toEqual([]);
});

test("nodes keep their listen addresses and allowed origins", async () => {
  const listens = async (name: string, listen: string, http: string): Promise<unknown[]> => {
    const folder = folderWith(name, {
      node: http === "" ? "" : `http = "${http}"`,
      sections: `[listen]\n${listen}origins = ["https://app.example", "https://b.example"]`,
    });
    await deployment(folder, ["docker"]);
    const path = join(folder, "deploy/docker/carillon.toml");
    const written = parseToml({ path, text: readFileSync(path, "utf8") })["listen"] as Record<
      string,
      unknown
    >;
    expect(written["origins"]).toEqual(["https://app.example", "https://b.example"]);
    const { topology: { nodes }, http: address, origins } = loadAsNode({
      path,
      text: readFileSync(path, "utf8"),
    });
    const isSet = origins.some(({ key, origin }) => key === "listen.http" && origin.startsWith("file "));
    const port = String(portOf({ http: nodes[0]!.http! }, { listen: isSet ? address : null, isTls: false }));
    return [written["http"], port];
  };
  const proxy = "https://fra-1.example";
  expect(await listens("all", 'http = "0.0.0.0:4300"\n', proxy)).toEqual([":4300", "4300"]);
  // Behind a proxy of its machine, a node is not opened to others.
  expect(await listens("loopback", 'http = "127.0.0.1:4300"\n', proxy)).toEqual(["127.0.0.1:4300", "4300"]);
  expect(await listens("usual", "", proxy)).toEqual([undefined, "4100"]);
  expect(await listens("direct", "", "http://fra-1.internal:4200")).toEqual([":4200", "4200"]);
  expect(await listens("unsaid", 'http = ":4300"\n', "")).toEqual([":4300", "4300"]);
});

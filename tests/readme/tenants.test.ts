/** The programs and commands of the guides about tenants run against three regions, and print what the pages show. */
import { expect } from "bun:test";
import { exportSPKI } from "jose";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { format } from "node:util";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import * as library from "../../mod.ts";
import { nodesIn } from "../edge/cluster/regional.ts";
import { hurried } from "../edge/storage/checkpoints/erasure_kit.ts";
import { Cluster } from "../harness/cluster.ts";
import { newSigner } from "../harness/provider.ts";
import { slow } from "../harness/slow.ts";
import { examplesOf, Reader } from "./console.ts";
import { guideOf, sourceOf } from "./guides.ts";

slow.test.each(["docs/building/tenants.md", "docs/building/erasure.md"])(
  "%s prints what it shows",
  async (path) => {
    const page = readFileSync(join(import.meta.dir, "../..", path), "utf8");
    const cwd = mkdtempSync(join(tmpdir(), "carillon-tenants-"));
    using _folder = { [Symbol.dispose]: () => rmSync(cwd, { recursive: true }) };
    writeFileSync(join(cwd, "provider.pem"), await exportSPKI((await newSigner()).publicKey));
    const guide = guideOf(path, page);
    const blocks = guide.blocks.filter(({ language }) => language === "ts");
    const lines = sourceOf({ ...guide, program: blocks }, () => "library").split("\n");
    const body = lines.map((text, at) => text.replaceAll("console.log(", `print(${at}, `)).join("\n")
      .replaceAll('"http://localhost:4100"', "url");
    writeFileSync(join(cwd, "guide.ts"), `export default async (library, process, url, print) => {${body}};`);
    const program = (await import(join(cwd, "guide.ts"))).default;

    const regions = [{ name: "fra" }, { name: "iad" }, { name: "sin" }];
    const topology = withMeta(parseCluster({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }), regions }));
    await using cluster = await Cluster.start(topology, { options: hurried({ token: "root" }) });
    await cluster.settled();
    const env = { CARILLON_TOKEN: "root" };
    const printed = new Map<number, string>();
    await program(
      library,
      { env },
      cluster.url(1),
      (at: number, ...all: unknown[]) => printed.set(at, format(...all)),
    );
    const shown = lines.flatMap((line, at) => {
      const comment = /console\.log\(.*\); \/\/ (.*)$/.exec(line)?.[1];
      return comment === undefined ? [] : [[at, comment] as const];
    });
    expect([...printed]).toEqual(shown as never);

    for (const example of examplesOf(page)) {
      const words = example.command.replaceAll(/['\\]/g, "").split(/\s+/).slice(1);
      const { code, stdout, stderr } = await cluster.carillon(1, words, { cwd, env });
      expect([code, new Reader().compare(example, stderr + stdout)]).toEqual([0, null]);
    }
  },
);

/** The scrape targets of a deployment directory, as rollouts change them. */
import { afterAll, expect } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Call } from "../../../../edge/cli/command.ts";
import { Directory } from "../../../../edge/cli/rollout/directory.ts";
import { slow } from "../../../harness/slow.ts";
import { deployed, newFolder } from "../deploy/kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

slow.test("a removed node is not scraped, also after a region is added, until it is a member again", async () => {
  await deployed(root, ["systemd", "--regions", "fra", "--nodes-per-region", "3"]);
  const path = join(root, "deploy/systemd");
  const targets = (): unknown =>
    (Bun.YAML.parse(readFileSync(join(path, "prometheus.yml"), "utf8")) as { scrape_configs: unknown[] })
      .scrape_configs;
  const only = (
    ...nodes: string[]
  ): object => [{ static_configs: [{ targets: nodes.map((node) => `${node}:4100`) }] }];
  const directory = await Directory.of(
    { text: () => path, system: { isTerminal: () => false } } as unknown as Call,
  );
  for (const _ of [1, 2]) await directory.setScraped("fra-2", false);
  expect(targets()).toMatchObject(only("fra-1", "fra-3"));
  await deployed(root, ["systemd", "--add-region", "syd"]);
  expect(targets()).toMatchObject(only("fra-1", "fra-3", "syd-1", "syd-2", "syd-3"));
  for (const _ of [1, 2]) await directory.setScraped("fra-2", true);
  expect(targets()).toMatchObject(only("fra-1", "fra-2", "fra-3", "syd-1", "syd-2", "syd-3"));
});

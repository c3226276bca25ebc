/** Several writers of one part, of which one was cut off from some of the data. */
import { afterAll, expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { Directory } from "../../../edge/backups/destinations/directory.ts";
import { listBackups } from "../../../edge/backups/stored/catalog.ts";
import { storePart } from "../../../edge/backups/stored/layout.ts";
import { open } from "../../../mod.ts";
import { newFolder } from "../cli/deploy/kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

test.each([
  ["in an earlier destination", ["a", "b"]],
  ["that is stored later in the same destination", ["c", "c"]],
])("a partial copy %s does not hide the whole one", async (_, names) => {
  await using node = await open();
  const destinations = names.map((name) => new Directory(join(root, name)));
  const about = {
    backup: "2026-01-31T120000Z-5f3a9c1e",
    cluster: "c",
    part: "eu",
    parts: ["eu"],
    recipients: [],
  };
  await storePart(destinations[1]!, { ...about, writer: "whole" }, node.admin.backup());
  await storePart(destinations[0]!, { ...about, writer: "cut-off", partial: true }, node.admin.backup());
  expect(await listBackups(destinations))
    .toMatchObject([{ isComplete: true, parts: [{ file: "whole.carillon" }] }]);
});

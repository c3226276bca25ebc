/** A directory on a network mount that hangs, for which a named pipe without a writer stands in. */
import { expect, test } from "bun:test";
import { execFileSync } from "node:child_process";
import { closeSync, openSync, rmSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { Directory } from "../../../edge/backups/destinations/directory.ts";
import { readText } from "../../../edge/backups/stored/layout.ts";
import { newFolder } from "../cli/deploy/kit.ts";

test.skipIf(process.platform === "win32")(
  "a hung directory leaves threads for the node's own files",
  async () => {
    const root = newFolder();
    const pipe = join(root, "hung");
    execFileSync("mkfifo", [pipe]);
    const reads = Array.from({ length: 256 }, () => readText(new Directory(root), "hung"));
    try {
      for (let count = 0; count < 10; count++) {
        expect(await readFile(import.meta.path, "utf8")).toContain(
          "mkfifo",
        );
      }
    } finally {
      const writer = openSync(pipe, "r+");
      rmSync(pipe);
      writeFileSync(pipe, "");
      closeSync(writer);
      await Promise.all(reads);
      rmSync(root, { recursive: true });
    }
  },
);

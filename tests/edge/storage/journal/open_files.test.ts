/** A process that has run out of file descriptors resumes its journal as soon as some are free. */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const program = `
  import { closeSync, openSync } from "node:fs";
  import { runtime } from "#runtime";
  import { elapse } from "./tests/harness/until.ts";
  const disk = await runtime.openDisk(process.argv[1]);
  await disk.preallocate("journal-1", 8192);
  const taken = [];
  try { for (;;) taken.push(openSync("/dev/null", "r")); } catch (error) { console.log(error.code); }
  const next = disk.preallocate("journal-2", 8192).then(() => disk.open("journal-2"));
  const read = disk.read("journal-1", 0, 4096);
  let done = false;
  void next.then(() => done = true);
  await elapse(200, "the shortage of descriptors must outlast several retries");
  console.log("waits", !done);
  for (const one of taken.splice(0, 8)) closeSync(one);
  const file = await next;
  await new Promise((resolve, reject) => file.commit(0, new Uint8Array(4096), (error) => error ? reject(error) : resolve()));
  console.log("read", (await read).byteLength, (await disk.list()).length);
  process.exit(0);
`;

test("opening a file for writing or reading waits for a free descriptor", async () => {
  const directory = await mkdtemp(join(tmpdir(), "carillon-open-files-"));
  try {
    const command = [
      "sh",
      "-c",
      'ulimit -n 128; exec "$0" -e "$1" "$2"',
      process.execPath,
      program,
      directory,
    ];
    const child = Bun.spawn(command, {
      cwd: join(import.meta.dir, "../../../.."),
      stdout: "pipe",
      stderr: "pipe",
    });
    const [said, failed] = await Promise.all([
      new Response(child.stdout).text(),
      new Response(child.stderr).text(),
    ]);
    expect([said.trim().split("\n"), failed]).toEqual([["EMFILE", "waits true", "read 4096 2"], ""]);
  } finally {
    await rm(directory, { recursive: true });
  }
});

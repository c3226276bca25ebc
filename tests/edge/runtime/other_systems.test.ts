/** What macOS and Windows need for durable writes and the directory lock, as far as Linux can show it. */
import { afterAll, expect, test } from "bun:test";
import { closeSync, mkdirSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { open } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type FlushCall, flushThrough, syncsWith } from "../../../edge/runtime/sync.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-systems-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const runtimeFolder = join(import.meta.dir, "../../../edge/runtime");

/** F_GETFD stands in for F_FULLFSYNC: it succeeds for an open file. 22 is EINVAL. */
const linux: FlushCall = { library: "libc.so.6", errno: "__errno_location", command: 1, unsupported: [22] };

async function run(program: string, cwd: string): Promise<string> {
  const child = Bun.spawn([process.execPath, "-e", program], { cwd, stderr: "inherit" });
  const printed = await new Response(child.stdout).text();
  expect(await child.exited).toBe(0);
  return printed;
}

test("each flush gets its own result, and only a command that the file system lacks is no error", async () => {
  const descriptor = openSync(join(folder, "a"), "w");
  const flush = flushThrough(linux);
  expect(await Promise.allSettled([flush(descriptor), flush(1_000_000), flush(descriptor)])).toMatchObject([
    { status: "fulfilled" },
    { status: "rejected", reason: { message: expect.stringContaining("errno 9") } },
    { status: "fulfilled" },
  ]);
  await flushThrough({ ...linux, command: 51 })(descriptor);
  await expect(flushThrough({ ...linux, command: 51, unsupported: [] })(descriptor)).rejects.toThrow(
    "errno 22",
  );
  closeSync(descriptor);
});

test("without the library every flush fails, instead of passing or hanging", async () => {
  const flush = flushThrough({ ...linux, library: "/no/such/library" });
  for (const _ of [1, 2]) await expect(flush(1)).rejects.toThrow("Cannot flush the drive's cache");
});

test("a process waits for its flushes, and then exits normally", async () => {
  const program = `import { flushThrough } from "${runtimeFolder}/sync.ts";
    const flush = flushThrough(${JSON.stringify(linux)});
    flush(1).then(() => flush(1)).then(() => console.log("flushed"));`;
  expect(await run(program, folder)).toBe("flushed\n");
});

test("a sync fails if its flush does", async () => {
  await using handle = await open(join(folder, "b"), "w");
  const { syncData, syncFile } = syncsWith((descriptor) =>
    Promise.reject(new Error(`no flush of ${descriptor}`))
  );
  await expect(syncFile(handle)).rejects.toThrow(`no flush of ${handle.fd}`);
  expect(await new Promise((resolve) => syncData(handle.fd, resolve))).toEqual(
    new Error(`no flush of ${handle.fd}`),
  );
});

test("no other file of the runtime calls fsync, which would skip the flush", () => {
  const calling = readdirSync(runtimeFolder).filter((name) =>
    /\.sync\(\)|\bf(data)?sync(Sync)?\(/.test(readFileSync(join(runtimeFolder, name), "utf8"))
  );
  expect(calling).toEqual(["sync.ts"]);
});

test("on Windows the lock is a named pipe, which one holder has at a time", async () => {
  // Linux takes the pipe's name for that of a socket in the working directory.
  const cwd = join(folder, "pipes");
  mkdirSync(cwd);
  const program = `import { readdirSync } from "node:fs";
    import { lockDirectory } from "${runtimeFolder}/lock.ts";
    const lock = () => lockDirectory(${JSON.stringify(folder)}, "win32");
    const release = await lock();
    console.log(readdirSync(".").join());
    await lock().catch((error) => console.log(error.message));
    await release();
    await (await lock())();`;
  expect((await run(program, cwd)).split("\n")).toEqual([
    expect.stringMatching(/^\\\\\.\\pipe\\carillon-[0-9a-f]+-[0-9a-f]+$/),
    expect.stringContaining("it is already open in this process"),
    "",
  ]);
});

/**
 * What `npm run release` makes: executables that start, checksums, signatures that macOS accepts.
 * It downloads the runtimes of other platforms from the npm registry.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { version } from "../../edge/version.ts";
import { platformOf } from "../../tools/release/platforms.ts";
import { run } from "../../tools/release/run.ts";
import { isSigned, sign } from "../../tools/release/signature.ts";
import { Running, runProgram } from "../harness/program.ts";

const root = join(import.meta.dir, "../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-release-test-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

describe("a release", () => {
  const here = platformOf(readFileSync(process.execPath))!;
  const out = join(folder, "out");
  const made = [...new Set([here, "darwin-x64", "darwin-arm64", "windows-x64"])];

  beforeAll(async () => {
    mkdirSync(out);
    // Files of an earlier release, and an unrelated one.
    for (const name of ["carillon-linux-arm64-musl.tar.gz", "SHA256SUMS", "notes.txt"]) {
      writeFileSync(join(out, name), "older");
    }
    await run([process.execPath, join(root, "tools/release.ts"), "--out", out, "--only", made.join(",")]);
  }, 600_000);

  test("has nothing of an older one", () => {
    const archives = made.map((name) => `carillon-${name}.${name.startsWith("windows") ? "zip" : "tar.gz"}`);
    expect(readdirSync(out).sort()).toEqual(["SHA256SUMS", ...archives, "notes.txt"].sort());
  });

  test("has a program for Windows that Windows can start by its name", () => {
    const archive = readFileSync(join(out, "carillon-windows-x64.zip"));
    expect(archive.includes("carillon-windows-x64/carillon.exe")).toBe(true);
  });

  test("is installed by install.sh, and runs from an empty folder", async () => {
    const to = join(folder, "bin");
    await run(["sh", join(root, "install.sh"), "--release", out, "--to", to]);
    expect(readdirSync(to)).toEqual(["carillon"]);
    const options = { command: [join(to, "carillon")], cwd: mkdtempSync(join(folder, "empty-")) };
    expect((await runProgram(["--version"], options)).stdout).toBe(`${version}\n`);
    await using node = await Running.start(["dev", "--port", "0"], options);
    expect((await runProgram(["kv", "put", "hello", "world", "--url", node.url], options)).code).toBe(0);
    expect((await runProgram(["kv", "get", "hello", "--url", node.url], options)).stdout).toBe("world");
  }, 60_000);

  test("has each archive's checksum and the licences", async () => {
    expect(await run(["sha256sum", "-c", "SHA256SUMS"], { cwd: out })).toBe(
      readFileSync(join(out, "SHA256SUMS"), "utf8").replace(/^.{66}(.*)$/gm, "$1: OK"),
    );
    const names = (await run(["tar", "-tzf", `carillon-${here}.tar.gz`], { cwd: out })).trimEnd().split("\n");
    expect(names.map((name) => name.split("/")[1])).toEqual([
      "carillon",
      "LICENSE",
      "THIRD_PARTY_NOTICES.md",
      "BUN_NOTICES.md",
    ]);
  }, 60_000);

  // Bun leaves the signature of its own executable in what it makes for Intel's processors.
  test("is signed for macOS", async () => {
    const unpacked = async (platform: string): Promise<Buffer> => {
      await run(["tar", "-xzf", join(out, `carillon-${platform}.tar.gz`)], { cwd: folder });
      return readFileSync(join(folder, `carillon-${platform}/carillon`));
    };
    const intel = await unpacked("darwin-x64");
    expect([platformOf(intel), isSigned(intel)]).toEqual(["darwin-x64", true]);
    intel.write("changed", 5_000);
    expect(isSigned(intel)).toBe(false);

    // For Apple's own processors Bun does sign. Our signature of the same file is the same, byte for byte.
    const apple = await unpacked("darwin-arm64");
    expect([platformOf(apple), isSigned(apple)]).toEqual(["darwin-arm64", true]);
    expect(sign(apple, "a.out").equals(apple)).toBe(true);
  }, 60_000);
});

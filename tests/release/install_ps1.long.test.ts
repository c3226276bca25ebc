/** install.ps1 in PowerShell 7, which also runs on Linux. There, the release's `carillon.exe` is a shell script. */
import { afterAll, expect } from "bun:test";
import { appendFileSync, cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { type Ended, runToEnd } from "../../tools/release/run.ts";
import { needs } from "../harness/prerequisite.ts";
import { serveRelease, smallRelease } from "./small_release.ts";

const root = join(import.meta.dir, "../..");
const pwsh = Bun.which("pwsh", { PATH: `${root}/.programs:${process.env["PATH"]}` });
const test = needs("pwsh", pwsh !== null);
const folder = mkdtempSync(join(tmpdir(), "carillon-install-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const good = smallRelease(join(folder, "a good one"));

function install(args: readonly string[], processor = "AMD64", checkout = root): Promise<Ended> {
  return runToEnd([pwsh!, "-NoProfile", "-File", join(checkout, "install.ps1"), ...args], {
    cwd: folder,
    environment: {
      PATH: process.env["PATH"]!,
      HOME: folder,
      PROCESSOR_ARCHITECTURE: processor,
      // It is installed without the ICU library.
      DOTNET_SYSTEM_GLOBALIZATION_INVARIANT: "1",
      POWERSHELL_TELEMETRY_OPTOUT: "1",
      POWERSHELL_UPDATECHECK: "Off",
    },
  });
}

test("install.ps1 installs the machine's executable from a folder or a URL, over an older one", async () => {
  using server = serveRelease(good);
  const to = "tools [new]";
  for (
    const [release, processor, platform] of [
      ["a good one", "AMD64", "windows-x64"],
      [`${server.url}v1/`, "ARM64", "windows-arm64"],
      [pathToFileURL(good).href, "AMD64", "windows-x64"],
    ] as const
  ) {
    const { code, stdout, stderr } = await install(["-Release", release, "-To", to], processor);
    expect([code, stderr, stdout.split("\n")[0], readdirSync(join(folder, to))]).toEqual([
      0,
      "",
      `carillon 1.2.3-${platform} is now ${
        join(folder, to, "carillon.exe")
      } (${platform}, checksum verified)`,
      ["carillon.exe"],
    ]);
    expect(readFileSync(join(folder, to, "carillon.exe"), "utf8")).toContain(platform);
  }
});

test("without -Release, install.ps1 takes the release beside it", async () => {
  const checkout = join(folder, "a [checkout]");
  cpSync(good, join(checkout, "dist/release"), { recursive: true });
  cpSync(join(root, "install.ps1"), join(checkout, "install.ps1"));
  expect(await install(["-To", "beside"], "AMD64", checkout)).toMatchObject({ code: 0, stderr: "" });
  // PowerShell 7 would accept it there, but not Windows PowerShell 5.1.
  expect(/^param\($[^]*?^\)$/m.exec(readFileSync(join(root, "install.ps1"), "utf8"))![0]).not.toContain(
    "$PSScriptRoot",
  );
});

test("install.ps1 reports a problem, and keeps the older program", async () => {
  using server = serveRelease(good);
  const to = join(folder, "kept");
  const program = join(to, "carillon.exe");
  await install(["-Release", good, "-To", to]);
  const before = readFileSync(program, "utf8");
  const crashing = smallRelease(join(folder, "crashing"), () => "echo panic; exit 3");
  const changed = smallRelease(join(folder, "changed"));
  appendFileSync(join(changed, "carillon-windows-x64.zip"), "x");
  mkdirSync(join(folder, "occupied/carillon.exe"), { recursive: true });
  for (
    const [why, ...args] of [
      [/^x Cannot start carillon/, "-Release", crashing, "-To", to],
      [/^x .*its checksum is not the one/, "-Release", changed, "-To", to],
      [/^x Cannot get SHA256SUMS .*404.*\n {2}try: .*\n$/, "-Release", `${server.url}v2`, "-To", to],
      [/^x .*there is a folder of that name.*\n {2}try: .*\n$/, "-Release", good, "-To", "occupied"],
      [/^x Cannot write to .*carillon.exe: .*kept.carillon.exe/, "-Release", good, "-To", program],
      [/'Too'/, "-Release", good, "-Too", to],
    ] as const
  ) {
    const { code, stderr } = await install(args);
    expect(stderr).toMatch(why);
    expect([code, readdirSync(to), readFileSync(program, "utf8")]).toEqual([1, ["carillon.exe"], before]);
  }
});

/** install.sh in all shells that people have as `sh`, with a small release in a folder and over HTTP. */
import { afterAll, beforeAll, describe, expect } from "bun:test";
import {
  chmodSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { type Ended, runToEnd } from "../../tools/release/run.ts";
import { needs } from "../harness/prerequisite.ts";
import { serveRelease, smallRelease } from "./small_release.ts";

const root = join(import.meta.dir, "../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-install-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function release(name: string, program?: (platform: string) => string): string {
  return smallRelease(join(folder, name), program);
}

/** A folder with these programs of the machine, and with some in their place. */
function tools(name: string, without: readonly string[], own: Readonly<Record<string, string>> = {}): string {
  const path = join(folder, name);
  mkdirSync(path);
  const needed =
    "dirname uname getconf ldd grep mkdir mktemp rm sed cp cut sha256sum tar gzip mv tail head cat sh curl wget";
  for (const program of needed.split(" ")) {
    const found = Bun.which(program);
    if (!without.includes(program) && own[program] === undefined && found !== null) {
      symlinkSync(found, join(path, program));
    }
  }
  for (const [program, text] of Object.entries(own)) {
    writeFileSync(join(path, program), `#!/bin/sh\n${text}\n`);
    chmodSync(join(path, program), 0o755);
  }
  return path;
}

interface Installed extends Ended {
  /** What is in the folder of the program afterwards; null if there is no such folder. */
  readonly left: readonly string[] | null;
}

let homes = 0;

for (const shell of ["dash", "bash", "busybox"]) {
  const test = needs(
    `${shell}, curl and wget`,
    [shell, "curl", "wget"].every((name) => Bun.which(name) !== null),
  );
  const command = [Bun.which(shell)!, ...(shell === "busybox" ? ["sh"] : [])];

  const install = async (
    args: readonly string[],
    {
      path = process.env["PATH"]!,
      home = join(folder, `home-${homes++}`),
      script = join(root, "install.sh"),
    } = {},
  ): Promise<Installed & { readonly home: string }> => {
    mkdirSync(home, { recursive: true });
    const ended = await runToEnd([...command, script, ...args], {
      cwd: folder,
      environment: { PATH: path, HOME: home },
    });
    const bin = join(home, ".local/bin");
    return { ...ended, left: existsSync(bin) ? readdirSync(bin) : null, home };
  };

  describe(`install.sh in ${shell}`, () => {
    let good: string;
    beforeAll(() => void (good = release(`${shell} good`)));

    test("installs from a folder, replaces an older program, and prints the next steps", async () => {
      const { home, ...first } = await install(["--release", good]);
      const bin = join(home, ".local/bin");
      const platform = `${process.platform}-${process.arch}`;
      expect(first).toEqual({
        code: 0,
        stdout: `carillon 1.2.3-${platform} is now ${bin}/carillon (${platform}, checksum verified)
${bin} is not in your PATH. Type this, and add it to your shell's startup file:
  export PATH="${bin}:$PATH"
Next: carillon dev
`,
        stderr: "",
        left: ["carillon"],
      });
      const again = await install(["--release", `file://${good}`], {
        home,
        path: `${bin}:${process.env["PATH"]}`,
      });
      expect([again.code, again.stdout.split("\n").slice(1)]).toEqual([0, ["Next: carillon dev", ""]]);
    });

    test("installs over HTTP, with curl or with wget, into another folder", async () => {
      using server = serveRelease(good);
      const address = `http://127.0.0.1:${server.port}/v1`;
      for (const other of ["curl", "wget"]) {
        const to = join(folder, `${shell} without ${other}`, "new folder");
        const path = tools(`${shell} tools without ${other}`, [other]);
        const { code, stderr } = await install(["--release", address, "--to", to], { path });
        expect({ code, stderr, left: readdirSync(to) }).toEqual({ code: 0, stderr: "", left: ["carillon"] });
      }
    });

    test("takes a URL with a trailing slash, or with escapes", async () => {
      using server = serveRelease(good);
      for (const address of [`${server.url}v1/`, pathToFileURL(good).href]) {
        expect(await install(["--release", address])).toMatchObject({ code: 0, left: ["carillon"] });
      }
    });

    test("decodes a file URL without curl", async () => {
      const link = join(folder, `${shell} 100% größer`);
      symlinkSync(good, link);
      const path = tools(`${shell} tools for a file URL`, ["curl"]);
      expect(await install(["--release", pathToFileURL(link).href], { path })).toMatchObject({ code: 0 });
    });

    test("chooses the archive for the machine", async () => {
      const machines: readonly (readonly [
        name: string,
        kernel: string,
        processor: string,
        also?: Record<string, string>,
      ])[] = [
        ["linux-arm64", "Linux", "aarch64"],
        ["linux-x64-musl", "Linux", "x86_64", { ldd: "echo 'musl libc (x86_64)' >&2; exit 1" }],
        ["darwin-arm64", "Darwin", "arm64"],
        ["darwin-x64", "Darwin", "x86_64", { sysctl: "echo 0" }],
        ["darwin-arm64", "Darwin", "x86_64", { sysctl: "echo 1" }],
      ];
      for (const [at, [name, kernel, processor, also]] of machines.entries()) {
        const uname = `[ "$1" = -s ] && echo ${kernel} || echo ${processor}`;
        const path = tools(`${shell} machine ${at}`, [], { uname, ...also });
        const { stdout } = await install(["--release", good], { path });
        expect(stdout).toContain(`carillon 1.2.3-${name} is now `);
      }
    });

    test("reports the problem and its remedy, and leaves nothing behind", async () => {
      const changed = release(`${shell} changed`);
      for (const name of readdirSync(changed).filter((name) => name.endsWith(".gz"))) {
        const file = join(changed, name);
        writeFileSync(file, readFileSync(file).subarray(0, -20));
      }
      const broken = release(`${shell} broken`, () => "echo 'Illegal instruction' >&2; exit 132");
      const unameOf = (kernel: string, processor: string) => ({
        uname: `[ "$1" = -s ] && echo ${kernel} || echo ${processor}`,
      });
      const file = join(folder, `${shell} file`);
      writeFileSync(file, "");
      const cases: readonly (readonly [why: RegExp, next: RegExp, args: readonly string[], path?: string])[] =
        [
          [
            /neither curl nor wget/,
            /install one of them/,
            ["--release", "http://127.0.0.1:1"],
            tools(`${shell} no curl`, ["curl", "wget"]),
          ],
          ...["curl", "wget"].map((other) =>
            [
              /Cannot get SHA256SUMS from http:.*(refused|connect|Failed)/i,
              /--release ADDRESS/,
              ["--release", "http://127.0.0.1:1"],
              tools(`${shell} refused without ${other}`, [other]),
            ] as const
          ),
          [/Cannot get SHA256SUMS from \/nowhere: .*No such file/, /npm run build/, [
            "--release",
            "/nowhere",
          ]],
          [
            /no executable for Linux on mips/,
            /npx bun/,
            ["--release", good],
            tools(`${shell} mips`, [], unameOf("Linux", "mips")),
          ],
          [
            /no executable for Plan9 on x86_64/,
            /npx bun/,
            ["--release", good],
            tools(`${shell} plan9`, [], unameOf("Plan9", "x86_64")),
          ],
          [
            /on Windows/,
            /powershell .*install.ps1/,
            ["--release", good],
            tools(`${shell} windows`, [], unameOf("MINGW64_NT", "x86_64")),
          ],
          [
            /has no carillon-linux-arm64-musl/,
            /--release/,
            ["--release", good],
            tools(`${shell} no archive`, [], { ...unameOf("Linux", "aarch64"), ldd: "echo musl" }),
          ],
          [/its checksum is not the one/, /run this script again/, ["--release", changed]],
          [
            /no sha256sum, shasum or openssl/,
            /install openssl/,
            ["--release", good],
            tools(`${shell} no sums`, ["sha256sum"]),
          ],
          [/Cannot start carillon .*: Illegal instruction/, /npx bun/, ["--release", broken]],
          [
            /Cannot start carillon .*: Illegal instruction/,
            /apk add/,
            ["--release", broken],
            tools(`${shell} musl`, [], { ldd: "echo musl" }),
          ],
          [/Cannot write to .*file/, /--to/, ["--release", good, "--to", file]],
          [/"--from" is neither/, /--to/, ["--from", good]],
          [/--to needs a value/, /--to/, ["--to"]],
        ];
      for (const [why, next, args, path] of cases) {
        const { code, stdout, stderr, left } = await install(args, path === undefined ? {} : { path });
        const [first, second, ...more] = stderr.split("\n");
        expect([code, stdout, more, left ?? []]).toEqual([1, "", [""], []]);
        expect(first).toMatch(why);
        expect(second).toMatch(/^ {2}try: /);
        expect(second).toMatch(next);
      }
    });

    test("refuses to put the program into a folder of its name", async () => {
      const home = join(folder, `${shell} home with a folder`);
      mkdirSync(join(home, ".local/bin/carillon"), { recursive: true });
      const { code, stderr } = await install(["--release", good], { home });
      expect([code, readdirSync(join(home, ".local/bin/carillon"))]).toEqual([1, []]);
      expect(stderr).toMatch(
        /^✗ Cannot install carillon as .*: there is a folder of that name\n {2}try: .* --to /,
      );
    });

    test("without --release it takes what was made last beside it", async () => {
      const checkout = join(folder, `${shell} checkout`);
      const [script, built, made] = ["install.sh", "dist/carillon", "dist/release"].map((name) =>
        join(checkout, name)
      );
      mkdirSync(join(checkout, "dist"), { recursive: true });
      copyFileSync(join(root, "install.sh"), script!);
      writeFileSync(built!, "#!/bin/sh\necho 1.2.3-built\n", { mode: 0o755 });
      const installed = async (): Promise<string> =>
        (await install([], { script: script! })).stdout.split("\n")[0]!;
      expect(await installed()).toEndWith(`/carillon (from ${built})`);
      cpSync(good, made!, { recursive: true });
      const archive = join(made!, `carillon-${process.platform}-${process.arch}.tar.gz`);
      const [before, after] = [new Date(1_000_000), new Date(2_000_000)];
      utimesSync(built!, before, before);
      expect(await installed()).toEndWith("checksum verified)");
      utimesSync(archive, before, before);
      utimesSync(built!, after, after);
      expect(await installed()).toContain("carillon 1.2.3-built is now ");
      // As a release for other machines leaves it.
      rmSync(archive);
      expect(await installed()).toContain("carillon 1.2.3-built is now ");
    });

    test("keeps the older program if the new one does not start", async () => {
      const { home } = await install(["--release", good]);
      const bad = release(`${shell} bad`, () => "exit 1");
      const { code, left } = await install(["--release", bad], { home });
      const kept = readFileSync(join(home, ".local/bin/carillon"), "utf8");
      expect([code, left, kept.includes("1.2.3")]).toEqual([1, ["carillon"], true]);
    });

    test("leaves nothing behind when it is interrupted", async () => {
      const asked = Promise.withResolvers<void>();
      using server = Bun.serve({
        hostname: "127.0.0.1",
        port: 0,
        fetch: () => {
          asked.resolve();
          return new Promise<Response>(() => {});
        },
      });
      const to = join(folder, `${shell} interrupted`);
      const address = `http://127.0.0.1:${server.port}`;
      const child = Bun.spawn([...command, join(root, "install.sh"), "--release", address, "--to", to], {
        stdin: "ignore",
        detached: true,
      });
      await asked.promise;
      // As a terminal does on Ctrl-C: it signals the script and its download.
      process.kill(-child.pid, "SIGINT");
      expect([await child.exited, readdirSync(to)]).toEqual([130, []]);
    });

    test("does nothing if only a part of the script has arrived", async () => {
      const text = readFileSync(join(root, "install.sh"), "utf8");
      for (const part of [0.3, 0.6, 0.9]) {
        const script = join(folder, `${shell} part.sh`);
        writeFileSync(script, text.slice(0, text.length * part));
        expect((await install(["--release", good], { script })).left).toBe(null);
      }
    });
  });
}

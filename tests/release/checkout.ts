/** A small project with the real release scripts, and stand-ins for everything that they would publish to. */
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { tarGz } from "../../tools/release/archives.ts";
import { platforms } from "../../tools/release/platforms.ts";
import { type Ended, runToEnd } from "../../tools/release/run.ts";
import { stage } from "../../tools/release/stage.ts";

export type Variables = Readonly<Record<string, string>>;

const root = join(import.meta.dir, "../..");

const github: Variables = {
  GITHUB_SERVER_URL: "https://github.invalid",
  GITHUB_REPOSITORY: "Ada/Bells",
  GITHUB_REF: "refs/tags/v1.2.3",
  GITHUB_ACTOR: "ada",
  GH_TOKEN: "the-token",
  GH_CONTAINER_REGISTRY: "images.invalid",
};

/** Does what smoke.sh expects, except for `$FAULT`. A node's URL is its data directory. */
const program = `#!/bin/sh
case "$1 $FAULT" in
  "--version version") echo 1.2.2 ;;
  --version*) echo 1.2.3 ;;
  "dev start") exit 1 ;;
  dev*) mkdir -p "$5"; [ "$FAULT" != disk ] || rm -f "$5/greeting"; echo '{"url":"'"$5"'"}'; exec sleep 60 ;;
  *) if [ "$2" = put ]; then echo "$4" >"$6/$3"; else cat "$5/$3"; fi ;;
esac
`;

export class Checkout implements Disposable {
  // With a blank, which the scripts have to quote.
  readonly path: string = mkdtempSync(join(tmpdir(), "carillon checkout-"));

  constructor(original?: Checkout) {
    if (original !== undefined) {
      cpSync(original.path, this.path, { recursive: true });
      return;
    }
    for (
      const name of [
        "install.sh",
        "install.ps1",
        ...["try", "smoke", "publish"].map((one) => `tools/release/${one}.sh`),
      ]
    ) {
      this.write(name, readFileSync(join(root, name), "utf8"));
    }
    const manifest = {
      name: "@ada/bells",
      version: "1.2.3",
      files: ["mod.mjs"],
      bin: { carillon: "main" },
      exports: "./mod.mjs",
      devDependencies: { vitest: "file:./compat/empty-package" },
    };
    this.write("package.json", JSON.stringify(manifest, null, 2));
    this.write("main", program);
    this.write("mod.mjs", "export const open = () => ({ close() {} });");
    this.write(
      "CHANGELOG.md",
      "## 1.2.30\n\nLater.\n\n## 1.2.3\n\n### Fixed\n\n[One](LICENSE#a), [two](#122), `a[0](b)`.\n\n## 1.2.2\n\nEarlier.\n",
    );
    for (const name of ["git", "gh", "npm", "docker"]) {
      this.write(`bin/${name}`, readFileSync(join(root, "tests/release/hosts.sh"), "utf8"));
    }
    this.write("hosts/releases", "");
    for (const name of ["assets", "npm", "images"]) mkdirSync(join(this.path, "hosts", name));
  }

  stage(variables: Variables = {}): Promise<void> {
    return stage({
      root: this.path,
      environment: { ...github, ...variables },
      buildArchives: (folder) => {
        mkdirSync(folder, { recursive: true });
        for (const platform of platforms) {
          const files = ["carillon", "LICENSE", "THIRD_PARTY_NOTICES.md", "BUN_NOTICES.md"].map((name) => ({
            path: `carillon-${platform}/${name}`,
            bytes: new TextEncoder().encode(program),
            executable: true,
          }));
          writeFileSync(join(folder, `carillon-${platform}.tar.gz`), tarGz(files));
        }
        return Promise.resolve();
      },
    });
  }

  /** The command inherits no credentials, and finds the programs in `bin` first. */
  run(command: readonly string[], variables: Variables = {}): Promise<Ended> {
    const own = {
      PATH: `${this.path}/bin:${process.env["PATH"]}`,
      HOME: this.path,
      HOSTS: `${this.path}/hosts`,
      npm_config_update_notifier: "false",
    };
    return runToEnd(command, { cwd: this.path, environment: { ...own, ...github, ...variables } });
  }

  /** The contents of all files below a folder, by their paths. */
  files(folder: string): Record<string, string> {
    const names = readdirSync(join(this.path, folder), { recursive: true, encoding: "utf8" }).sort()
      .filter((name) => statSync(join(this.path, folder, name)).isFile());
    return Object.fromEntries(names.map((name) => [name, this.read(`${folder}/${name}`)]));
  }

  has(name: string): boolean {
    return existsSync(join(this.path, name));
  }

  read(name: string): string {
    return readFileSync(join(this.path, name), "utf8");
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.path, name)), { recursive: true });
    writeFileSync(join(this.path, name), text, { mode: 0o755 });
  }

  remove(name: string): void {
    rmSync(join(this.path, name));
  }

  [Symbol.dispose](): void {
    rmSync(this.path, { recursive: true, force: true });
  }
}

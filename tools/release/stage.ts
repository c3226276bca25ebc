/**
 * `npm run release:stage`: builds everything that a release publishes, in dist/staged. try.sh and publish.sh continue
 * from there. The repository and the tag come from GitHub's variables. See docs/design/releases.md.
 *
 *     GITHUB_REPOSITORY=OWNER/NAME npm run release:stage [-- --only linux-x64]
 */
import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { dockerfile } from "../../edge/cli/deploy/image.ts";
import { platforms } from "./platforms.ts";
import { run } from "./run.ts";

/** What try.sh has to pass before anything is published. */
export const targets: readonly string[] = [...platforms, "image-x64", "image-arm64", "npm"];

export interface StageOptions {
  /** The checkout. */
  readonly root: string;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Creates this folder, with the archives of the executables. */
  readonly buildArchives: (folder: string) => Promise<void>;
}

export interface Release {
  readonly version: string;
  /** The URL of its page. */
  readonly repository: string;
}

export async function stage({ root, environment, buildArchives }: StageOptions): Promise<void> {
  const read = (name: string): string => readFileSync(join(root, name), "utf8");
  const release = releaseOf(JSON.parse(read("package.json")).version, environment);
  const address = `${release.repository}/releases/download/v${release.version}`;
  // Before the build, which takes minutes, because each can fail.
  const texts = {
    "assets/install.sh": withAddress(read("install.sh"), /(?<=^release=)$/m, address),
    "assets/install.ps1": withAddress(read("install.ps1"), /(?<=\[string\] \$Release = ).*/, address),
    "changes.md": changesOf(read("CHANGELOG.md"), release),
    "Dockerfile": dockerfileOf(release),
    "targets": `${targets.join("\n")}\n`,
  };

  const staged = join(root, "dist/staged");
  const assets = join(staged, "assets");
  rmSync(staged, { recursive: true, force: true });
  await buildArchives(assets);
  await packForNpm({ root, assets }, release);
  for (const [name, text] of Object.entries(texts)) writeFileSync(join(staged, name), text);
  const sums = readdirSync(assets).filter((name) => name !== "SHA256SUMS").sort().map((name) =>
    `${createHash("sha256").update(readFileSync(join(assets, name))).digest("hex")}  ${name}\n`
  );
  writeFileSync(join(assets, "SHA256SUMS"), sums.join(""));
}

function releaseOf(version: string, environment: StageOptions["environment"]): Release {
  const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: name = "", GITHUB_REF: ref } = environment;
  if (!/^[\w.-]+\/[\w.-]+$/.test(name)) {
    throw new Error(`Cannot tell the release's address: GITHUB_REPOSITORY is "${name}", not OWNER/NAME`);
  }
  // publish.sh would make a prerelease the latest release.
  if (!/^\d+\.\d+\.\d+$/.test(version)) {
    throw new Error(`Cannot release version "${version}": it is not three numbers`);
  }
  if (ref?.startsWith("refs/tags/") && ref !== `refs/tags/v${version}`) {
    throw new Error(`Cannot release ${ref}: package.json has version ${version}, whose tag is v${version}`);
  }
  return { version, repository: `${server ?? "https://github.com"}/${name}` };
}

function withAddress(installer: string, place: RegExp, address: string): string {
  if (!place.test(installer)) {
    throw new Error(`Cannot give an installer its address: no line matches ${place}`);
  }
  return installer.replace(place, `'${address}'`);
}

/** The release's section of the changelog, with links that work outside the repository. */
function changesOf(changelog: string, { version, repository }: Release): string {
  const section = changelog.split(/^## /m).find((text) => text.startsWith(`${version}\n`));
  if (section === undefined) {
    throw new Error(`Cannot release ${version}: CHANGELOG.md has no "## ${version}"`);
  }
  const page = `${repository}/blob/v${version}/CHANGELOG.md`;
  return `${section.slice(version.length).trim()}\n`.replace(
    /`[^`\n]*`|\]\(([^)\s]+)\)/g,
    (text: string, link?: string) => link === undefined ? text : `](${new URL(link, page)})`,
  );
}

/** The image that `deploy --image` expects. Its build context is an unpacked archive. */
export function dockerfileOf({ version, repository }: Release): string {
  return dockerfile({ image: null, isTls: false }, [
    "",
    "COPY LICENSE THIRD_PARTY_NOTICES.md BUN_NOTICES.md /usr/share/doc/carillon/",
    // GitHub links the image to the repository by this label.
    `LABEL org.opencontainers.image.source="${repository}"`,
    `LABEL org.opencontainers.image.version="${version}"`,
  ]);
}

/** What `npm pack` makes, but naming the repository, as npm's provenance requires, and without what builds it. */
async function packForNpm(
  { root, assets }: { readonly root: string; readonly assets: string },
  { repository }: Release,
): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), "carillon-stage-"));
  try {
    await run(["npm", "pack", "--pack-destination", folder], { cwd: root });
    await run(["tar", "-xzf", readdirSync(folder)[0]!], { cwd: folder });
    const file = join(folder, "package/package.json");
    const manifest = JSON.parse(readFileSync(file, "utf8"));
    for (const field of ["scripts", "devDependencies", "overrides", "allowScripts"]) delete manifest[field];
    manifest.repository = { type: "git", url: `git+${repository}.git` };
    writeFileSync(file, `${JSON.stringify(manifest, null, 2)}\n`);
    await run(["npm", "pack", "--pack-destination", assets], { cwd: join(folder, "package") });
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

if (import.meta.main) {
  const root = join(import.meta.dir, "../..");
  try {
    const { only = platforms.join() } = parseArgs({ options: { only: { type: "string" } } }).values;
    await stage({
      root,
      environment: process.env,
      buildArchives: async (folder) =>
        console.log(
          await run([process.execPath, "tools/release.ts", "--out", folder, "--only", only], { cwd: root }),
        ),
    });
    console.log("Staged in dist/staged. Next: sh tools/release/try.sh npm");
  } catch (error) {
    console.error(error instanceof Error ? error.message : error);
    process.exit(1);
  }
}

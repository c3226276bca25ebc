/** The platforms' own tools accept the generated files. */
import { afterAll, expect } from "bun:test";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { needs } from "../../../harness/prerequisite.ts";
import { deployed, newFolder, runHere } from "./kit.ts";

const platforms = ["systemd", "docker", "compose", "kubernetes", "fly"] as const;
const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));
for (const platform of platforms) {
  await deployed(root, [platform, "--nodes", "fra-1,iad-1,sin-1", "--regions", "fra,iad,sin"]);
}
const regional = (platform: string): string[] => [platform, "--out", `deploy/regional-${platform}`];
for (const platform of platforms) {
  await deployed(root, [...regional(platform), "--regions", "fra,iad,sin", "--nodes-per-region", "3"]);
  await deployed(root, [...regional(platform), "--add-region", "syd"]);
}

const withProgram = (name: string) => needs(name, Bun.which(name) !== null);

withProgram("git")("Git ignores the secrets", () => {
  for (const platform of platforms) {
    const cwd = join(root, "deploy", platform);
    runHere(["git", "init", "--quiet"], { cwd });
    const untracked = runHere(["git", "status", "--porcelain", "--untracked-files=all"], { cwd });
    expect(untracked).toContain("carillon.toml");
    expect(untracked).not.toContain("secrets");
    rmSync(join(cwd, ".git"), { recursive: true });
  }
});

withProgram("systemd-analyze")("systemd accepts the unit", () => {
  const unit = readFileSync(join(root, "deploy/systemd/carillon@.service"), "utf8");
  const path = join(root, "carillon@a.service");
  // The executable is not installed here; any other will do.
  writeFileSync(path, unit.replace("/usr/local/bin/carillon", "/bin/true"));
  expect(runHere(["systemd-analyze", "verify", path], { cwd: root })).toBe("");
});

withProgram("kubectl")("kustomize accepts the manifests", () => {
  const made = runHere(["kubectl", "kustomize", "."], { cwd: join(root, "deploy/kubernetes") });
  expect([...made.matchAll(/^kind: (.*)$/gm)].map(([, kind]) => kind!).sort()).toEqual([
    "ConfigMap",
    "PodDisruptionBudget",
    "Service",
    "Service",
    "StatefulSet",
  ]);
  const sets = runHere(["kubectl", "kustomize", "."], { cwd: join(root, "deploy/regional-kubernetes") });
  // The null removes the default strategy from a set that exists.
  expect(sets.match(/^ {2}updateStrategy:\n +rollingUpdate: null\n +type: OnDelete$/gm)).toHaveLength(4);
});

withProgram("shellcheck")("ShellCheck accepts the scripts", () => {
  const cwd = join(root, "deploy");
  const scripts = readdirSync(cwd, { recursive: true, encoding: "utf8" }).filter((name) =>
    name.endsWith(".sh")
  );
  expect(scripts).not.toEqual([]);
  runHere(["shellcheck", ...scripts], { cwd });
});

/** The vertical-scaling experiment finds the machine's cgroups, and counts only the runs that they limit. */
import { afterEach, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { vertical } from "../../bench/evaluation/vertical.ts";
import { CpuCaps, cpuHierarchy } from "../../bench/systems/cpu_caps.ts";

const roots: string[] = [];
afterEach(() => roots.splice(0).forEach((root) => rmSync(root, { recursive: true })));

/** A folder with these files, in which ROOT stands for its path. */
function machine(files: Record<string, string>): string {
  const root = mkdtempSync(join(tmpdir(), "carillon-cgroups-"));
  roots.push(root);
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text.replaceAll("ROOT", root));
  }
  return root;
}

const v1 = {
  mounts:
    "cgroup ROOT/set cgroup rw,cpuset 0 0\ncgroup2 ROOT/v2 cgroup2 rw 0 0\ncgroup ROOT/cpu cgroup rw,cpu,cpuacct 0 0\n",
  cgroup: "3:cpuset:/\n2:cpu,cpuacct:/job\n0::/\n",
  "set/tasks": "",
  "v2/cgroup.subtree_control": "",
  "cpu/job/tasks": "",
};
const v2 = {
  mounts: "cgroup2 ROOT/v2 cgroup2 rw 0 0\n",
  cgroup: "0::/users/me/shell\n",
  "v2/users/cgroup.subtree_control": "cpuset cpu memory\n",
  "v2/users/me/cgroup.subtree_control": "cpuset memory\n",
  "v2/users/me/shell/cgroup.subtree_control": "",
};

test.each([
  [v1, "cpu/job", { "cpu.cfs_period_us": "20000", "cpu.cfs_quota_us": "2000" }, { "cpu.cfs_quota_us": "-1" }],
  [v2, "v2/users", { "cpu.max": "2000 20000" }, { "cpu.max": "max 20000" }],
])("a cap is set and lifted in a cgroup of its own (%#)", (files, parent, capped, lifted) => {
  const root = machine(files);
  const group = join(root, parent, `carillon-bench-${process.pid}-7`);
  const written = () =>
    Object.fromEntries(readdirSync(group).map((name) => [name, readFileSync(join(group, name), "utf8")]));
  using caps = new CpuCaps(cpuHierarchy(root));
  caps.set([7], 0.1);
  expect(written()).toEqual({ "cgroup.procs": "7", ...capped });
  caps.set([7], null);
  expect(written()).toMatchObject(lifted);
  // The kernel removes a cgroup with its files.
  for (const name of readdirSync(group)) rmSync(join(group, name));
});

test("without the cpu controller, the error says what is needed", () => {
  for (const files of [{}, { ...v2, "v2/users/cgroup.subtree_control": "memory\n" }]) {
    expect(() => cpuHierarchy(machine(files))).toThrow("Run this on Linux as root");
  }
});

test("a round counts only if both regions have used their quota", () => {
  const sample = (perSecond: number, quota: number) => ({
    perSecond,
    quotas: [0.3, quota],
    machine: 0.5,
    failed: 0,
  });
  const pair = (many: [number, number], few: [number, number]) => ({
    ...sample(...many),
    reference: sample(...few),
  });
  const put = [pair([190, 0.95], [100, 1]), pair([190, 1], [50, 0.5]), pair([150, 1], [100, 1])];
  const { verdicts } = vertical.report({
    referenceNodes: 3,
    rows: [
      { nodes: 6, shards: [4, 6], share: 0.1, measureMs: 1_000, operation: "put", spread: "one", pairs: put },
      {
        nodes: 6,
        shards: [4, 6],
        share: 0.1,
        measureMs: 1_000,
        operation: "get",
        spread: "one",
        pairs: [pair([200, 0.8], [100, 1])],
      },
      { nodes: 6, shards: [4, 6], share: 0.1, measureMs: 1_000, operation: "put", spread: "all", pairs: put },
    ],
    forwarding: { local: [30], forwarded: [50] },
  });
  expect(verdicts).toMatchObject([{ values: [1.9, NaN, 1.5], tested: 2, held: 1 }, { tested: 0 }]);
});

/** carillon deploy over the files that an earlier release has generated. */
import { expect } from "bun:test";
import { appendFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { loadAsNode } from "../../../../edge/cli/deploy/cluster.ts";
import { parseCluster } from "../../../../edge/cluster/regions/input.ts";
import { needsRelease, OlderRelease } from "../../../harness/older_release.ts";
import { runProgram } from "../../../harness/program.ts";
import { deployment, filesIn, newFolder, runHere } from "./kit.ts";

needsRelease("c2bd5cb")(
  "a rerun names the next step, which keeps the configuration and the secrets",
  async () => {
    await using older = await OlderRelease.of("c2bd5cb");
    for (const platform of ["systemd", "docker", "compose", "kubernetes", "fly"]) {
      const cwd = newFolder();
      try {
        runHere([...older.command, "deploy", platform, "--nodes", "a,b,c", "--regions", "fra"], { cwd });
        const kept = (): [string, string][] =>
          Object.entries(filesIn(cwd)).filter(([path]) => /\/secrets\/|carillon\.toml$/.test(path));
        const before = kept();
        expect(before.length).toBe(5);

        const { code, stderr } = await runProgram(["deploy", platform], { cwd });
        const next = /^ {2}try: carillon deploy (.+?) {3}/m.exec(stderr)?.[1];
        expect([code, next]).toEqual([4, `${platform} --force`]);
        const { notes, commands } = await deployment(cwd, next!.split(" "));
        expect(kept()).toEqual(before);
        // The lines of that release count as edits.
        expect(notes.filter((note) => !/ edits |replaced files/.test(note))).toEqual([
          ...["compose", "kubernetes"].includes(platform)
            ? [expect.stringContaining("set node.memoryMb")]
            : [],
          expect.stringContaining(`carillon deploy ${platform} --tls --force`),
        ]);
        rmSync(join(cwd, "deploy", platform, ".rollout"), { recursive: true });
        expect([...commands, ...Object.values(filesIn(cwd))].filter((text) => /https:|HTTPS/.test(text)))
          .toEqual([]);

        await deployment(cwd, [platform, "--tls", "--force"]);
        expect(kept()).toEqual(expect.arrayContaining(before.filter(([path]) => path.includes("/secrets/"))));
        expect(filesIn(cwd)[`deploy/${platform}/carillon.toml`]!.match(/^http = "https:/gm)).toHaveLength(3);
      } finally {
        rmSync(cwd, { recursive: true, force: true });
      }
    }
  },
  120_000,
);

needsRelease("c2bd5cb")("the flags of that release describe the same nodes and groups", async () => {
  await using older = await OlderRelease.of("c2bd5cb");
  for (const platform of ["systemd", "docker", "compose", "kubernetes", "fly"]) {
    const cwd = newFolder();
    try {
      const flags = [platform, "--name", "orders", "--regions", "fra,fra,fra,iad,iad,iad,sin,sin,sin"];
      runHere([...older.command, "deploy", ...flags, "--out", "old"], { cwd });
      const { notes } = await deployment(cwd, [...flags, "--out", "new", "--no-tls"]);
      expect(notes[0]).toStartWith("all 9 nodes vote in one group");
      const [old, young] = ["old", "new"].map((directory) => {
        const path = `${directory}/carillon.toml`;
        return parseCluster(loadAsNode({ path, text: filesIn(cwd)[path]! }).topology);
      });
      expect(young).toEqual(old!);
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  }
}, 120_000);

const regions = "--regions fra,iad,sin --nodes-per-region 3";
const releasedForms = ["systemd", "docker", "compose", "kubernetes", "fly"].flatMap((platform) => [
  `${platform} --nodes n1,n2,n3 --regions fra`,
  `${platform} --regions ams,syd --nodes-per-region 2 --no-tls`,
  `${platform} ${regions}${platform === "systemd" ? "" : " --image own:7"}`,
]);

for (const commit of ["337f80f8", "1c42a026"]) {
  needsRelease(commit)(`an operator's edits are listed in the files of ${commit}`, async () => {
    await using older = await OlderRelease.of(commit);
    for (const [index, form] of releasedForms.entries()) {
      const [cwd, platform] = [newFolder(), form.split(" ")[0]!];
      try {
        runHere([...older.command, "deploy", ...form.split(" "), "--name", "orders", "--out", "."], { cwd });
        const name = { systemd: "carillon@.service", kubernetes: "nodes.yaml" }[platform] ?? "Dockerfile";
        const isEdited = index % 3 === 0;
        if (isEdited) appendFileSync(join(cwd, name), "# mine\r\n");
        const { notes } = await deployment(cwd, [platform, "--out", ".", "--force"]);
        // Without a record, that release's own lines are listed too.
        expect(notes.join("\n").includes("- # mine"), form).toBe(isEdited);
      } finally {
        rmSync(cwd, { recursive: true, force: true });
      }
    }
  });
}

/** Deployments that 0.5.0 has generated and started. */
import { expect } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { currentLevel } from "../../../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../../../harness/older_release.ts";
import { bring, newFolder, runHere } from "../deploy/kit.ts";
import { Machine, withMachine } from "../deploy/machine.ts";
import { Operator } from "../deploy/operator.ts";

const release = "604251765";
const withRelease = OlderRelease.exists(release) ? withMachine : needsRelease(release);

withRelease(
  "an upgrade from 0.5.0 is held, interrupted, rolled back and finished",
  async () => {
    await using older = await OlderRelease.of(release);
    await using machine = await Machine.make();
    const cwd = newFolder();
    try {
      const [written, directory] = [join(cwd, "deploy/systemd"), "/root/deploy"];
      runHere([...older.command, "deploy", "systemd"], { cwd });
      older.compile(join(written, "old"));
      bring(machine, written, directory);
      machine.write(
        "/usr/local/bin/systemctl",
        readFileSync(join(import.meta.dir, "../deploy/systemctl.sh"), "utf8"),
        0o755,
      );
      const run = async (script: string, code: number = 0): Promise<string> => {
        const done = await machine.run(script, { directory });
        expect(done.code, `${script}: ${done.stdout}${done.stderr}`).toBe(code);
        return done.stdout + done.stderr;
      };
      const status = async (): Promise<unknown> => JSON.parse(await run("sh cli.sh status --ndjson"));
      await run("mv carillon new && ln old carillon && sh up.sh");

      await run(
        "ln -f new carillon; sh up.sh --hold >said & until grep -q ^installing said; do kill -0 $! || exit; sleep 0.1; done; kill $!; wait $!",
        130,
      );
      expect(await run("ls /run")).not.toContain(".rollout");
      expect(await run("sh up.sh && sh cli.sh kv put during kept")).toContain(
        "held at command level 6",
      );
      expect(await status()).toMatchObject({ commandLevel: 6, heldLevel: 6 });

      await run("ln -f old carillon && sh up.sh");
      expect(await status()).toMatchObject({ version: "0.5.0" });
      expect(await run("sh cli.sh kv get during")).toBe("kept");

      expect(await run("ln -f new carillon && sh up.sh && ./carillon rollout finish")).toContain(
        `all nodes have command level ${currentLevel}`,
      );
      expect(await run("ln -f old carillon && sh up.sh", 2)).toContain("too old");
      await run("cmp new /usr/local/bin/carillon");
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  },
  400_000,
);

type Run = (script: string) => Promise<string>;

/** A deployment of 0.5.0 in `d`, with a backup in `saved`. In scripts, `carillon` is this release. */
async function installed(machine: Machine, platform: string, flags: string): Promise<Run> {
  await using older = await OlderRelease.of(release);
  older.compile(join(older.directory, "old"));
  machine.copy(join(older.directory, "old"), "/root/old");
  const operator = new Operator(machine, platform);
  await operator.run(`mkdir new; cp /usr/local/bin/carillon new
    ./old deploy ${platform} ${flags} --out d; cp old d/carillon; sh d/up.sh
    sh d/cli.sh kv put sin/a kept; sh d/cli.sh backup save - > saved; cp new/carillon d`);
  return (script) => operator.run(`PATH=/root/new:$PATH; exec 2>&1; ${script}`);
}

const twoRegions = "--regions fra,sin --nodes-per-region 1";

withRelease(
  "Compose: a held upgrade is reverted and rolled back",
  async () => {
    await using machine = await Machine.make();
    const run = await installed(machine, "compose", twoRegions);
    expect(await run("sed -i s#/tls.key#/none.key# d/carillon.toml; ! sh d/up.sh --hold")).toContain(
      "fra-1 is back on its previous files",
    );
    expect(await run("sed -i s#/none.key#/tls.key# d/carillon.toml; sh d/up.sh --hold")).toContain(
      "held at command level 6",
    );
    expect(await run("cp old d/carillon; sh d/up.sh; sh d/cli.sh --version")).toEndWith("0.5.0\n");
  },
  600_000,
);

withRelease("Compose: a region that is lost during a hold is restored", async () => {
  await using machine = await Machine.make();
  const run = await installed(machine, "compose", twoRegions);
  await run("sh d/up.sh --hold");
  await run(`(cd d; docker compose rm --stop --force sin-1); docker volume rm sin-1
    until sh d/cli.sh recover 2>&1 | grep -q sin-1; do sleep 1; done`);
  const restore = "carillon rollout restore --dir d --region sin --from saved --yes --wait 90s";
  expect(await run(`${restore}; sh d/cli.sh kv get sin/a`)).toEndWith("kept");
  expect(await run("carillon rollout finish --dir d; cp old d/carillon; ! sh d/up.sh")).toContain("too old");
  // In the stand-in, every image has the machine's executable.
  await run("mv old /usr/local/bin/carillon; carillon deploy compose --out d --image own:stable --force");
  expect(await run("! sh d/up.sh")).toContain("the image own:stable: it is too old");
}, 600_000);

for (const platform of ["docker", "fly"]) {
  withRelease(`${platform}: an upgrade is held, rolled back and finished`, async () => {
    await using machine = await Machine.make();
    machine.write(
      "/usr/local/bin/fly",
      `#!/bin/sh\nexec ${process.execPath} ${import.meta.dir}/../deploy/fly.ts "$@"\n`,
      0o755,
    );
    const run = await installed(machine, platform, "--name c --nodes localhost --regions fra");
    const finish = /held at command level 6.* run: (.*)/.exec(await run("sh d/up.sh --hold"))![1];
    expect(await run("cp old d/carillon; sh d/up.sh; sh d/cli.sh status --ndjson")).toContain(
      '"version":"0.5.0"',
    );
    expect(await run(`cp new/carillon d; sh d/up.sh; ${finish}`)).toMatch(
      new RegExp(`held at.*all nodes have command level ${currentLevel}`, "s"),
    );
  }, 600_000);
}

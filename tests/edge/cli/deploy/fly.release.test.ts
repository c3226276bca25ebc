/** Rollouts with real nodes and the generated image, through a stand-in for flyctl (fly.ts). */
import { expect } from "bun:test";
import { expectRestorable } from "../rollout/disasters.ts";
import type { App } from "./fly.ts";
import { Machine, withMachine } from "./machine.ts";
import { Operator } from "./operator.ts";

withMachine(
  "Fly: a deployment is installed on separate hosts, changed, renewed, repaired and extended",
  async () => {
    await using machine = await Machine.make();
    machine.write(
      "/usr/local/bin/fly",
      `#!/bin/sh\nexec ${process.execPath} ${import.meta.dir}/fly.ts "$@"\n`,
      0o755,
    );
    const operator = new Operator(machine, "fly");
    const apps = ["c-a", "c-b", "c-c"];
    const volumesOf = async (app: string): Promise<App["volumes"]> =>
      JSON.parse(await operator.run(`fly volumes list --app ${app} --json`));
    const zones = async (): Promise<string[]> =>
      (await Promise.all(apps.map(volumesOf))).flat().map(({ zone }) => zone);
    const stop = (app: string): string =>
      `pid=$(sed 's/.*"pid":\\([0-9]*\\).*/\\1/' /var/lib/sandboxes/${app}.json); kill $pid; tail --pid $pid -s 0.1 -f /dev/null`;

    await operator.install("--name c --nodes a,b,c --regions fra");
    expect((await operator.starts()).sort()).toEqual(apps);
    expect(await zones()).toEqual(["aaaa", "bbbb", "cccc"]);
    await operator.expectServing("c-b");

    // An expired login does not mean that the nodes are absent.
    await operator.changeSetting();
    const refused = await machine.run("FLY_API_TOKEN=expired sh /root/deploy/fly/up.sh");
    expect([refused.code === 0, refused.stderr]).toEqual([false, expect.stringContaining("unauthorized")]);
    expect(await operator.starts()).toEqual([]);
    await operator.expectRollingRestart(apps);

    // After a crash, the machine starts with the secrets of its last deployment.
    const hosts = apps.map((app) => `${app}.internal`);
    await operator.expectRenewal(hosts);
    const renewed = await operator.serials(hosts);
    await operator.run(`${stop("c-a")}; fly machine start m1 --app c-a
    for try in $(seq 100); do sh deploy/fly/cli.sh status --quiet && break; sleep 0.3; done`);
    expect([await operator.starts(), await operator.serials(hosts)]).toEqual([["c-a"], renewed]);

    // As an earlier release may have left it. The nodes keep running, and the named command separates them.
    const [old] = await volumesOf("c-c");
    await operator.run(`sed -i s/'"cccc"'/'"aaaa"'/ /var/lib/sandboxes/apps/c-c; ${stop("c-b")}`);
    expect(await operator.run("carillon rollout up 2>&1")).toMatch(
      /a and c have their volumes on one host.* replace c/,
    );
    expect(await operator.starts()).toEqual(["c-b"]);
    await operator.run(`${stop("c-c")}; carillon rollout replace c`);
    expect([await operator.starts(), await zones()]).toEqual([["c-c"], ["aaaa", "bbbb", "cccc"]]);
    expect(await volumesOf("c-c")).toEqual([{
      ...old!,
      id: expect.not.stringMatching(old!.id),
      size_gb: 10,
    }]);
    expect(await operator.run("VIA=c sh deploy/fly/cli.sh kv get flags --consistency local")).toBe("new");

    await operator.run("carillon rollout add-region syd --nodes-per-region 1");
    await operator.run("sh deploy/fly/cli.sh kv put syd/a 1 && carillon rollout up");
    expect(await operator.starts()).toEqual(["c-syd-1"]);
  },
  600_000,
);

withMachine("Fly: a region and the cluster are restored", async () => {
  await using machine = await Machine.make();
  machine.write(
    "/usr/local/bin/fly",
    `#!/bin/sh\nexec ${process.execPath} ${import.meta.dir}/fly.ts "$@"\n`,
    0o755,
  );
  await expectRestorable(
    new Operator(machine, "fly"),
    ["fra-1", "sin-1"],
    (node) =>
      `fly machine destroy m1 --force --app c-${node}
    fly volumes destroy $(fly volumes list --app c-${node} --json | grep -o 'vol_[0-9a-f-]*') --app c-${node} --yes`,
  );
}, 600_000);

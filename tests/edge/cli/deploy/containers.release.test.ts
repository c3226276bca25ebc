/** The files for Docker and Compose, run by as much of Docker as they need (docker.ts). */
import { expect } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { unlessEngine } from "../../../containers/available.ts";
import { freePorts } from "../../../harness/real_cluster.ts";
import { expectRestorable } from "../rollout/disasters.ts";
import {
  bring,
  bringFiles,
  deployed,
  dockerOfTheTest,
  newFolder,
  restarts,
  severalOnLoopback,
  underLoad,
} from "./kit.ts";
import { Machine, withMachine } from "./machine.ts";
import { Operator } from "./operator.ts";
import { expectSecured } from "./secured.ts";

const withStandIn = unlessEngine(withMachine);

/**
 * Starts the cluster with the printed commands, gives a node another key, and upgrades the cluster under load.
 * Returns the nodes that were restarted. `exec`: the command that runs others in that node's container.
 */
async function startAndUpgrade(
  machine: Machine,
  { platform, folder, urls, exec, volume }: {
    readonly platform: string;
    readonly folder: string;
    readonly urls: readonly string[];
    readonly exec: string;
    readonly volume: string;
  },
): Promise<string[]> {
  const commands = await deployed(folder, [platform]);
  const [written, directory] = [join(folder, "deploy", platform), `/root/${platform}`];
  bring(machine, written, directory);
  machine.write("/usr/local/bin/docker", dockerOfTheTest, 0o755);
  expect(await machine.run(commands.slice(-2).join("\n"), { directory })).toMatchObject({
    code: 0,
    stderr: "",
  });
  const keys = async (): Promise<string> =>
    (await machine.run(`cat /var/lib/docker-of-the-test/volumes/${volume}/node.key`)).stdout;
  const first = await keys();
  expect(await machine.run(`${exec} carillon init --rotate`, { directory })).toMatchObject({ code: 0 });
  const rotated = await keys();
  expect(rotated).toStartWith(first);
  expect(rotated.length).toBeGreaterThan(first.length);
  const { done, writes } = await underLoad(machine, {
    urls,
    token: readFileSync(join(written, "secrets/token.env"), "utf8").trim().split("=")[1]!,
    script: "echo '# changed' >> carillon.toml && sh up.sh",
    directory,
  });
  expect([done.code, done.stderr]).toEqual([0, ""]);
  expect(writes).toBeGreaterThan(5);
  expect(await keys()).toBe(rotated);
  const renewal = urls[0]!.startsWith("https:") ? "carillon rollout renew &&" : "";
  const later = await machine.run(
    `${renewal} sh up.sh && printf new | sh cli.sh kv put flags - && sh cli.sh kv get flags`,
    { directory },
  );
  expect([later.code, later.stderr, restarts(later)]).toEqual([0, "", []]);
  expect(later.stdout).toEndWith("new");
  return restarts(done);
}

withStandIn(
  "Compose: three nodes are restarted one by one, get other addresses, and users do not notice",
  async () => {
    await using machine = await Machine.make();
    const folder = newFolder();
    try {
      const urls = ["https://n1:4100", "https://n2:4100", "https://n3:4100"];
      const restarted = await startAndUpgrade(machine, {
        platform: "compose",
        folder,
        urls,
        exec: "docker compose exec n1",
        volume: "n1",
      });
      expect(restarted).toEqual(["n1", "n2", "n3"]);
      expect((await machine.run("docker inspect n1")).stdout).toBe("healthy\n");
      await expectSecured(machine, "/root/compose", urls[1]!);
      const { stdout } = await machine.run("tail -n 3 /etc/hosts");
      expect(stdout).toBe("10.99.0.5 n1\n10.99.0.6 n2\n10.99.0.7 n3\n");
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
  300_000,
);

withStandIn("Docker: the same for three nodes of a configuration file, which then get TLS", async () => {
  await using machine = await Machine.make();
  const folder = newFolder();
  try {
    const { text, urls } = severalOnLoopback(await freePorts(6));
    writeFileSync(join(folder, "carillon.toml"), text);
    const restarted = await startAndUpgrade(machine, {
      platform: "docker",
      folder,
      urls,
      exec: "docker exec carillon-a",
      volume: "carillon-a",
    });
    expect(restarted).toEqual(["a", "b", "c"]);
    expect((await machine.run("docker inspect carillon-a")).stdout).toBe("healthy\n");

    const commands = await deployed(folder, ["docker", "--tls", "--force"]);
    bringFiles(machine, join(folder, "deploy/docker"), "/root/docker");
    const done = await machine.run(commands.slice(-2).join("\n"), { directory: "/root/docker" });
    expect([done.code, done.stderr, restarts(done)]).toEqual([0, "", ["a", "b", "c"]]);
    await expectSecured(machine, "/root/docker", urls[0]!.replace("http:", "https:"));
    expect((await machine.run("docker inspect carillon-a")).stdout).toBe("healthy\n");
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}, 300_000);

withStandIn("Compose: a region and the cluster are restored", async () => {
  await using machine = await Machine.make();
  await expectRestorable(
    new Operator(machine, "compose"),
    ["fra-1", "sin-1"],
    (node) => `(cd deploy/compose; docker compose rm --stop --force ${node}); docker volume rm ${node}`,
  );
}, 300_000);

withStandIn("Docker: a region and the cluster are restored", async () => {
  await using machine = await Machine.make();
  const entries = ["fra", "sin"].map((name, index) =>
    `[[nodes]]\nname = "${name}-1"\nregion = "${name}"\nlink = "127.0.0.1:41${index}1"\nhttp = "http://127.0.0.1:41${index}0"\n[regions.${name}]\n`
  );
  machine.write("/root/carillon.toml", entries.join(""));
  const lose = (node: string): string =>
    ["stop", "rm", "volume rm"].map((verb) => `docker ${verb} carillon-${node}`).join("\n");
  await expectRestorable(new Operator(machine, "docker"), ["fra-1", "sin-1"], lose, { flags: "" });
}, 300_000);

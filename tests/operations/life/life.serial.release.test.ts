/**
 * The life of a deployment on hosts with a real sshd and systemd, under load, by the commands that `deploy` prints: install,
 * renew, replace a machine, upgrade, add a region, lose everything, and restore from an S3 server.
 */
import { expect } from "bun:test";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ClusterConfig } from "../../../edge/admin/api.ts";
import { hasMinio, minioProgram } from "../../edge/backups/minio.ts";
import { needs } from "../../harness/prerequisite.ts";
import { builtCommand } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";
import { canHaveHosts, type Host, Hosts, hostsNeed } from "./hosts.ts";

const hostsOf = (...regions: string[]): string[] =>
  regions.flatMap((one) => [1, 2, 3].map((n) => `${one}-${n}`));
const secrets = "deploy/systemd/secrets";
const aws = { AWS_ACCESS_KEY_ID: "operator", AWS_SECRET_ACCESS_KEY: "not-a-real-secret" };
const backups = "'s3://backups/{region}'";

/** The operator's machine. */
class Operator {
  readonly host: Host;
  url = "";

  constructor(host: Host) {
    this.host = host;
  }

  async type(script: string): Promise<string> {
    const began = performance.now();
    const { code, output } = await this.host.run(script, aws);
    if (process.env["TEST_VERBOSE"]) {
      console.log(`$ ${script}\n${output}(${Math.round(performance.now() - began)} ms)`);
    }
    if (code !== 0) throw new Error(`${script} exited with ${code}:\n${output}`);
    return output;
  }

  /** The environment of a client. */
  as(token: string): string {
    return `export CARILLON_URL=${this.url} CARILLON_CA=${secrets}/tls/ca.crt CARILLON_TOKEN=$(cat ${token})`;
  }

  carillon(words: string, token = `${secrets}/token`): Promise<string> {
    return this.type(`${this.as(token)}\ncarillon ${words}`);
  }

  async json<T>(words: string): Promise<T> {
    return JSON.parse(await this.carillon(`${words} --json 2>/dev/null`));
  }

  /** Waits for a complete backup of a later time than now, and returns that time. */
  nextBackup(): Promise<number> {
    const sinceMs = Date.now();
    return until("a new backup is complete", async () => {
      await elapse(2_000, "each check starts several processes");
      const listed = await this.json<{ backups: { at: string; complete: boolean }[] }>(
        `backup ls ${backups} --endpoint http://s3:9000`,
      );
      const times = listed.backups.filter(({ complete }) => complete).map(({ at }) => Date.parse(at));
      return Math.max(...times) > sinceMs && Math.max(...times);
    }, 90_000);
  }

  /** What must be as before. Ids and the choice among equal nodes may differ. */
  async placement(): Promise<unknown> {
    const regions = await this.json<ClusterConfig["regions"]>("regions ls");
    const global = await this.json<ClusterConfig["global"]>("global ls");
    return {
      regions: regions!.map(({ name, policy, keys, survives }) => ({ name, policy, keys, survives })),
      storedIn: regions!.filter(({ policy }) => policy?.survive === "node").map(({ storedIn }) => storedIn),
      global: [global?.keys, global?.survives, global?.localIn],
    };
  }
}

/** The first line of the output that has this command, from the command on. */
function printed(output: string, command: RegExp): string {
  const found = new RegExp(`${command.source}.*`, "m").exec(output);
  if (found === null) throw new Error(`No command like ${command} was printed:\n${output}`);
  return found[0];
}

needs(`${hostsNeed}, and MinIO`, canHaveHosts && hasMinio)(
  "a deployment lives its whole life by the printed commands",
  async () => {
    let machines = hostsOf("fra", "iad", "sin");
    await using hosts = await Hosts.make(["operator", "s3", ...machines, "fra-4", ...hostsOf("syd")]);
    await hosts.boot("operator", "s3", ...machines);
    const operator = new Operator(hosts.get("operator"));
    const onEach = (script: string): Promise<string[]> =>
      Promise.all(machines.map(async (name) => (await hosts.get(name).run(script)).output.trim()));
    const pids = (): Promise<string[]> => onEach("pgrep -x carillon");

    hosts.get("s3").copy(minioProgram, "/usr/local/bin/minio");
    const s3 = await hosts.get("s3").run(`mkdir -p /srv/s3/backups
    systemd-run -E MINIO_ROOT_USER=${aws.AWS_ACCESS_KEY_ID} -E MINIO_ROOT_PASSWORD=${aws.AWS_SECRET_ACCESS_KEY} \\
      -E MINIO_UPDATE=off -E MINIO_BROWSER=off -E HOME=/root /usr/local/bin/minio server /srv/s3 --quiet`);
    expect(s3).toMatchObject({ code: 0 });
    operator.host.copy(builtCommand()[0]!, "/usr/local/bin/carillon");

    // Install.
    const told = await operator.type(
      `carillon deploy systemd --regions fra,iad,sin --nodes-per-region 3 --global global/ --backup-encrypt \\
      --backup-to ${backups} --backup-endpoint http://s3:9000 --backup-every 15s >commands`,
    );
    const commands = readFileSync(operator.host.path("/root/commands"), "utf8");
    operator.url = printed(told, /^https:/);
    await operator.type(commands);
    await operator.carillon("keys move sin --prefix tenant/42/");
    await operator.carillon("regions set iad --survive region");
    await operator.carillon("token create reports --keys 'tenant/42/*=read' >reports.token");
    expect(await operator.type("printf on | sh deploy/systemd/cli.sh kv put flag - >/dev/null")).toBe("");
    expect(await operator.carillon("kv get flag")).toBe("on");

    const bundle = await Bun.build({ entrypoints: [join(import.meta.dir, "users.ts")], target: "bun" });
    writeFileSync(operator.host.path("/root/users.js"), await bundle.outputs[0]!.text());
    operator.host.copy(process.execPath, "/usr/local/bin/bun");
    const users = operator.host.run(
      `${operator.as(`${secrets}/clients/app.token`)}\nexec bun users.js >users.log`,
    );
    const seen = (): { keys?: string[]; failure?: string; atMs: number }[] =>
      existsSync(operator.host.path("/root/users.log"))
        ? readFileSync(operator.host.path("/root/users.log"), "utf8").split("\n").slice(0, -1).map((line) =>
          JSON.parse(line)
        )
        : [];
    const expectUndisturbed = async (): Promise<void> => {
      const { length } = seen();
      await until("the users have written again", () => seen().length > length + 20, 60_000);
      expect(seen().filter(({ failure }) => failure !== undefined)).toEqual([]);
    };
    await expectUndisturbed();

    // Renew.
    const serials = (): Promise<string[]> =>
      onEach("openssl s_client -connect localhost:4100 </dev/null 2>/dev/null | openssl x509 -noout -serial");
    const [installed, firstSerials] = [await pids(), await serials()];
    await operator.type(printed(told, /carillon rollout renew/));
    expect(
      (await serials()).filter((serial) => firstSerials.includes(serial) || !serial.startsWith("serial=")),
    ).toEqual([]);
    expect(await pids()).toEqual(installed);
    await expectUndisturbed();

    // Lose a machine, and replace it.
    await hosts.destroy("fra-1");
    await hosts.boot("fra-4");
    machines = machines.with(0, "fra-4");
    await operator.type(printed(told, /carillon rollout replace/).replace("NODE", "fra-1 --host fra-4"));
    operator.url = operator.url.replace("fra-1", "fra-4");
    const there = "--url https://fra-4:4100 --consistency local";
    expect(await operator.carillon(`kv get fra/put/0 ${there}`, `${secrets}/clients/app.token`)).toBe(
      "fra/put/0",
    );
    expect(await operator.type("cat deploy/systemd/prometheus.yml")).toContain("fra-4:4100");
    await expectUndisturbed();

    // Upgrade. Bytes after its end make an executable differ, but do not change what it does.
    const before = await pids();
    await operator.type("cd /usr/local/bin; cp carillon next; echo next >>next; mv next carillon");
    await operator.type(commands);
    const sum = await operator.type("cksum </usr/local/bin/carillon");
    expect(await onEach("cksum </proc/$(pgrep -x carillon)/exe")).toEqual(machines.map(() => sum.trim()));
    const upgraded = await pids();
    expect(upgraded.filter((pid, at) => pid === before[at])).toEqual([]);
    await expectUndisturbed();

    // Add a region.
    await hosts.boot(...hostsOf("syd"));
    await operator.type(printed(told, /carillon rollout add-region/).replace("REGION", "syd"));
    await operator.type("sh deploy/systemd/up.sh");
    expect(await pids()).toEqual(upgraded);
    machines = [...machines, ...hostsOf("syd")];
    await operator.carillon("kv put syd/hello world");
    await expectUndisturbed();

    // Lose everything, after the next backup.
    const placement = await operator.placement();
    const backupAtMs = await operator.nextBackup();
    await expectUndisturbed();
    await hosts.destroy(...machines);
    await operator.type("pkill -KILL -x bun");
    await users;
    const acknowledged = seen().filter(({ atMs }) => atMs < backupAtMs).flatMap(({ keys = [] }) => keys);

    // Restore.
    await hosts.boot(...machines);
    // The first command named the machine that has been replaced.
    const toldNow = await operator.type("carillon deploy systemd >commands");
    await operator.type("sh -e commands");
    await operator.type(printed(toldNow, /CARILLON_TOKEN=.* carillon backup restore/) + " --layout exact");
    expect(await operator.placement()).toEqual(placement);
    const restored = new Map(
      (await operator.carillon("kv ls '' --ndjson 2>/dev/null", `${secrets}/clients/app.token`)).trim().split(
        "\n",
      )
        .map((line) => JSON.parse(line)).map(({ key, text }) => [key, text]),
    );
    expect(acknowledged.length).toBeGreaterThan(500);
    expect(acknowledged.filter((key) => restored.get(key) !== key)).toEqual([]);
    const paid = (region: string): string[] =>
      [...restored.keys()].filter((key) => key.startsWith(`${region}/paid/`)).map((key) => key.slice(3));
    expect(paid("fra")).toEqual(paid("sin"));
    expect(restored.get("syd/hello")).toBe("world");
    expect(await operator.carillon("kv get tenant/42/put/0", "reports.token")).toBe("tenant/42/put/0");
    const holders = await onEach("grep -rlaq tenant/42/put/0 /var/lib/carillon && hostname || true");
    expect(holders.filter((name) => name !== "")).toEqual(hostsOf("sin"));
    await operator.nextBackup();
  },
  900_000,
);

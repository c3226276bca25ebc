/**
 * The life of a deployment on hosts with a real sshd and systemd, by the commands that `deploy` prints: install the last release,
 * upgrade, renew, replace a machine, edit a policy, grow, shrink, add a region, lose one, and lose everything. One application
 * runs throughout.
 */
import { expect } from "bun:test";
import { executableOf, lastRelease } from "../../../bench/compare/builds.ts";
import { version } from "../../../edge/version.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { hasMinio, minioProgram } from "../../edge/backups/minio.ts";
import { needs } from "../../harness/prerequisite.ts";
import { builtCommand } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";
import { Application } from "./application.ts";
import { canHaveHosts, Hosts, hostsNeed } from "./hosts.ts";
import { aws, backups, Operator, printed, secrets } from "./operator.ts";

const hostsOf = (...regions: string[]): string[] =>
  regions.flatMap((one) => [1, 2, 3].map((n) => `${one}-${n}`));
/** Enough that a restore can be interrupted while it writes them. */
const bulkKeys = 30_000;

needs(`${hostsNeed}, and MinIO`, canHaveHosts && hasMinio)(
  "a deployment lives its whole life by the printed commands",
  async () => {
    let machines = hostsOf("fra", "sin");
    await using hosts = await Hosts.make([
      "operator",
      "s3",
      ...machines,
      "fra-4",
      "fra-5",
      ...hostsOf("iad"),
    ]);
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
    operator.host.copy(await executableOf(lastRelease.version), "/root/older");
    operator.host.copy(builtCommand()[0]!, "/root/newer");

    // Install.
    await operator.type("cp older /usr/local/bin/carillon");
    let told = await operator.type(
      `carillon deploy systemd --regions fra,sin --nodes-per-region 3 --backup-encrypt \\
      --backup-to ${backups} --backup-endpoint http://s3:9000 --backup-every 15s >commands`,
    );
    operator.url = printed(told, /^https:/);
    await operator.type("sh -e commands");
    await operator.carillon("keys move sin --prefix tenant/42/");
    await operator.carillon("token create reports --keys 'tenant/42/*=read' >reports.token");
    expect(await operator.type("printf on | sh deploy/systemd/cli.sh kv put flag - >/dev/null")).toBe("");
    expect(await operator.carillon("kv get flag")).toBe("on");

    const application = await Application.start(operator);
    await application.expectUndisturbed();

    // Upgrade: hold, roll back, hold again, and finish.
    const expectAll = async (release: string, level: number): Promise<void> => {
      const said = await onEach(`/proc/$(pgrep -x carillon)/exe --version
        curl -sk https://localhost:4100/v1/cluster -H "Authorization: Bearer $(cat /etc/carillon/token)" | grep -o '"commandLevel":.'`);
      expect(said.filter((one) => !one.includes(release) || !one.endsWith(`:${level}`))).toEqual([]);
      await application.expectUndisturbed();
    };
    const rollOut = (executable: string): string =>
      `cp ${executable} deploy/systemd/carillon; carillon rollout up`;
    told = await operator.type("cp newer /usr/local/bin/carillon; carillon deploy systemd --force >commands");
    await operator.type(`${rollOut("newer")} --hold`);
    await operator.nextBackup();
    await expectAll(version, currentLevel - 1);
    await operator.type(rollOut("older"));
    await expectAll(lastRelease.version, currentLevel - 1);
    await operator.type(`${rollOut("newer")} --hold; carillon rollout finish`);
    await expectAll(version, currentLevel);
    const upgraded = await pids();
    await expect(operator.type(rollOut("older"))).rejects.toThrow(/nothing was changed/i);
    await operator.type(rollOut("newer"));
    expect(await pids()).toEqual(upgraded);

    // Renew.
    const serials = (): Promise<string[]> =>
      onEach("openssl s_client -connect localhost:4100 </dev/null 2>/dev/null | openssl x509 -noout -serial");
    const [installed, firstSerials] = [await pids(), await serials()];
    await operator.type(printed(told, /carillon rollout renew/));
    expect(
      (await serials()).filter((serial) => firstSerials.includes(serial) || !serial.startsWith("serial=")),
    ).toEqual([]);
    expect(await pids()).toEqual(installed);
    await application.expectUndisturbed();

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
    await application.expectUndisturbed();

    // Edit a policy, beside a change at runtime.
    const policyOf = async (region: string): Promise<unknown> =>
      (await operator.json<{ name: string; policy: unknown }[]>("regions ls")).find(({ name }) =>
        name === region
      )!.policy;
    const unedited = await pids();
    await operator.carillon("regions set fra --together 'tenant/*/'");
    await operator.type(
      `sed -i 's/^survive = .*/&\\nreplaceAfter = "30m"/' deploy/systemd/carillon.toml; carillon rollout up`,
    );
    const policy = { together: ["tenant/*/"], replaceAfterMs: 1_800_000 };
    expect(await policyOf("fra")).toMatchObject(policy);

    // Grow by a machine, and by a node on each. Then shrink by those nodes, and by one of the first machines.
    await hosts.boot("fra-5");
    await operator.type(printed(told, /carillon rollout up --add/).replace("MACHINE", "fra-5"));
    expect(await pids()).toEqual(unedited);
    machines = [...machines, "fra-5"];
    const counts = async (): Promise<string> => (await onEach("pgrep -cx carillon")).join("");
    const untilShards = (count: number): Promise<boolean> =>
      until(`fra has ${count} shards`, async () => {
        await elapse(2_000, "each check starts several processes");
        const { groups } = await operator.json<{ groups: { name: string }[] }>("groups ls");
        return groups.filter(({ name }) => name.startsWith("fra")).length === count;
      }, 300_000);
    await operator.type("carillon rollout up --nodes-per-machine 2 --region fra");
    expect(await counts()).toBe("2221112");
    await untilShards(2);
    await application.expectUndisturbed();
    await operator.type("carillon rollout up --nodes-per-machine 1");
    await untilShards(1);
    await operator.type("carillon rollout run -- nodes drain host:fra-3 --wait 5m");
    await operator.type(printed(told, /carillon rollout up --remove/).replace("MACHINE", "fra-3"));
    expect(await counts()).toBe("1101111");
    expect(await operator.type("cat deploy/systemd/prometheus.yml")).not.toMatch(/fra-3|:4110/);
    machines = machines.filter((name) => name !== "fra-3");
    operator.url = operator.url.replace("fra-3", "fra-5");
    await application.expectUndisturbed();

    // Add a region.
    const before = await pids();
    await hosts.boot(...hostsOf("iad"));
    await operator.type(printed(told, /carillon rollout add-region/).replace("REGION", "iad"));
    await operator.type("sh deploy/systemd/up.sh");
    expect(await pids()).toEqual(before);
    machines = [...machines, ...hostsOf("iad")];
    expect(await policyOf("iad")).toMatchObject(policy);
    await operator.carillon("regions set iad --survive region");
    await operator.carillon("global add global/");
    await application.expectUndisturbed();

    await operator.type(
      `${operator.as(`${secrets}/token`)}
      seq -f '{"key":"sin/bulk/%g","text":"bulk"}' ${bulkKeys} | carillon kv import`,
    );
    const placement = await operator.placement();
    const restore = `${printed(told, /carillon rollout restore/)} --yes`;
    /** Returns the keys of payments that lack their other half. */
    const loseAndRestore = async (
      lost: readonly string[],
      affects: RegExp,
      command: string,
    ): Promise<string[]> => {
      const backupAtMs = await operator.nextBackup();
      const fromMs = Date.now();
      await hosts.destroy(...lost);
      await hosts.boot(...lost);
      const restoreAtMs = Date.now();

      // Once data arrives, the command dies, and so does what it has started on the machines.
      const first = operator.host.run(`exec ${command}`, aws);
      const arrival = hosts.get("sin-1").run(
        "until grep -rlaq sin/bulk/ /var/lib/carillon; do sleep 0.2; done",
      );
      expect(await Promise.race([first, arrival.then(() => "data arrives")])).toBe("data arrives");
      await Promise.all([
        operator.type("pkill -KILL -x carillon"),
        onEach("pkill -KILL -f 'backup [r]estore'"),
      ]);
      expect((await first).code).not.toBe(0);
      await expect(operator.carillon("kv get sin/put/0 --timeout 2s")).rejects.toThrow(/restor/);

      await operator.type(command);
      const { stored, halves } = await application.expectRestored({
        affects,
        backupAtMs,
        fromMs,
        restoreAtMs,
      });
      expect([...stored.values()].filter((value) => value === "bulk").length).toBe(bulkKeys);
      expect(await operator.placement()).toEqual(placement);
      expect(await operator.carillon("kv get tenant/42/put/0", "reports.token")).toBe("tenant/42/put/0");
      // A node may replace a checkpoint during the search, which then ends with 2 and is repeated.
      const holders = await onEach(`for attempt in 1 2 3 4 5; do
        code=0; grep -rlaqs tenant/42/put/ /var/lib/carillon || code=$?
        case $code in 0) exec hostname ;; 1) exit ;; esac
      done; echo cannot search`);
      const traces = await onEach(
        "grep -rasoP '[ -~]{0,60}tenant/42/put/[ -~]{0,60}' /var/lib/carillon -m 3 | head -n 6; true",
      );
      const outside = traces.filter((_, at) => !machines[at]!.startsWith("sin")).join("\n");
      expect(holders.filter((name) => name !== ""), outside).toEqual(hostsOf("sin"));
      return halves;
    };

    // Lose a region. The others keep serving, and none of their nodes restarts.
    const elsewhere = async (): Promise<string[]> =>
      (await pids()).filter((_, at) => !machines[at]!.startsWith("sin"));
    const undisturbed = await elsewhere();
    const halves = await loseAndRestore(
      hostsOf("sin"),
      /^(sin\/|tenant\/42\/|payments)/,
      `${restore} --region sin`,
    );
    expect(halves.filter((key) => !key.startsWith("fra/"))).toEqual([]);
    await operator.type("sh deploy/systemd/up.sh");
    expect(await elsewhere()).toEqual(undisturbed);

    // Lose everything.
    expect(await loseAndRestore(machines, /^/, restore)).toEqual(halves);
    await operator.nextBackup();
  },
  2_700_000,
);

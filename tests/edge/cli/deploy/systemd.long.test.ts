/** The files for systemd, installed on a machine of their own: three nodes, TLS, an upgrade, and a mistake in the file. */
import { expect } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts } from "../../../harness/real_cluster.ts";
import { bring, bringFiles, deployed, newFolder, restarts, severalOnLoopback, underLoad } from "./kit.ts";
import { Machine, withMachine } from "./machine.ts";
import { expectSecured } from "./secured.ts";

const systemctl = readFileSync(join(import.meta.dir, "systemctl.sh"), "utf8");

withMachine(
  "up.sh installs three nodes, turns TLS on, and restarts them while users read and write",
  async () => {
    await using machine = await Machine.make();
    const folder = newFolder();
    try {
      const { text, urls: plainUrls } = severalOnLoopback(await freePorts(6));
      const urls = plainUrls.map((url) => url.replace("http:", "https:"));
      writeFileSync(join(folder, "carillon.toml"), text);
      const commands = await deployed(folder, ["systemd"]);
      const [written, directory] = [join(folder, "deploy/systemd"), "/root/deploy"];
      bring(machine, written, directory);
      machine.write("/usr/local/bin/systemctl", systemctl, 0o755);
      expect(await machine.run(commands.slice(-3).join("\n"), { directory })).toMatchObject({
        code: 0,
        stderr: "",
      });

      const idLine = `grep -E '^id = "[0-9a-f]{32}"$' /etc/carillon/carillon.toml`;
      const again = await machine.run(`${idLine} && sh up.sh`, { directory });
      expect([again.code, restarts(again)]).toEqual([0, []]);
      const unmounted = await machine.run(
        `for node in a b c; do systemctl stop carillon@$node; done
        mv /var/lib/carillon /var/lib/volume; sh up.sh; mv /var/lib/volume /var/lib/carillon; sh up.sh`,
        { directory },
      );
      expect(unmounted).toMatchObject({ code: 0, stderr: expect.stringContaining("a is installed, but") });

      const toSecure = await deployed(folder, ["systemd", "--tls", "--force"]);
      bringFiles(machine, written, directory);
      const secured = await machine.run(toSecure.slice(-3).join("\n"), { directory });
      expect([secured.code, secured.stderr, restarts(secured)]).toEqual([0, "", ["a", "b", "c"]]);
      await expectSecured(machine, directory, urls[1]!);

      // Root writes the file, and only a rollout gives it to the node's user.
      const rotated = await machine.run(
        "carillon init --rotate --config /etc/carillon/carillon.toml --node.name a --node.data /var/lib/carillon/a",
      );
      expect(rotated.code).toBe(0);
      const keys = (): Promise<string> =>
        machine.run("cat /var/lib/carillon/a/node.key").then(({ stdout }) => stdout);
      const changed = await keys();
      expect(changed).not.toBe(readFileSync(join(written, "secrets/a.key"), "utf8"));

      const pids = (): Promise<string> => machine.run("cat /run/carillon-*.pid").then(({ stdout }) => stdout);
      const before = await pids();
      const { done, writes } = await underLoad(machine, {
        urls,
        token: readFileSync(join(written, "secrets/token"), "utf8").trim(),
        script: "echo '# changed' >> carillon.toml && sh up.sh",
        directory,
      });
      expect([done.code, done.stderr, restarts(done)]).toEqual([0, "", ["a", "b", "c"]]);
      expect(await keys()).toBe(changed);
      expect(writes).toBeGreaterThan(5);
      let after = await pids();
      expect(before.trim().split("\n").filter((pid) => after.split("\n").includes(pid))).toEqual([]);

      const rights = await machine.run(
        "stat -c '%U %a %n' /var/lib/carillon/a /var/lib/carillon/a/node.key /etc/carillon/* /etc/carillon/tls/*; ps -o user= -p $(cat /run/carillon-a.pid)",
      );
      expect(rights.stdout.trim().split("\n")).toEqual([
        "carillon 700 /var/lib/carillon/a",
        "carillon 600 /var/lib/carillon/a/node.key",
        "root 640 /etc/carillon/carillon.toml",
        "root 755 /etc/carillon/tls",
        "root 640 /etc/carillon/token",
        "root 644 /etc/carillon/tls/ca.crt",
        "root 644 /etc/carillon/tls/tls.crt",
        "root 640 /etc/carillon/tls/tls.key",
        "carillon",
      ]);

      const run = async (script: string): Promise<string> => {
        const { code, stdout, stderr } = await machine.run(script, { directory });
        expect([script, code, stderr]).toEqual([script, 0, ""]);
        return stdout;
      };
      expect(await run("sh up.sh")).toBe("up to date and ready: a, b, c\n");
      const served = (): Promise<string> => run(`carillon rollout served --url ${urls[0]}`);
      const earlier = await served();
      expect((await run("carillon rollout renew")).match(/serves its new certificate/g)).not.toBeNull();
      expect(await served()).not.toBe(earlier);
      expect(await pids()).toBe(after);
      await run("cmp secrets/tls/a.crt /etc/carillon/tls/tls.crt");

      await run("printf new | sh cli.sh kv put flags -");
      expect(await run("VIA=b sh cli.sh kv get flags")).toBe("new");
      expect((await machine.run('sh cli.sh kv get "it\'s missing"', { directory })).code).toBe(3);

      // A lost disk: the same files bring back its node, which gets its data from the others.
      const kill = (node: string): string =>
        `kill -9 $(cat /run/carillon-${node}.pid); tail --pid $(cat /run/carillon-${node}.pid) -f /dev/null`;
      await run(`${kill("c")}; rm -r /var/lib/carillon/c && sh install.sh c`);
      expect(await run("VIA=c sh cli.sh kv get hello --consistency local")).toBe("world");

      // A lost machine, whose node gets another address.
      await run(`${kill("b")}; carillon rollout replace b --host 127.0.0.2`);
      expect(await run("VIA=b sh cli.sh kv get hello --consistency local")).toBe("world");
      expect(await run("cat prometheus.yml; sh cli.sh nodes ls")).toMatch(
        /"127\.0\.0\.2:[^]*\t127\.0\.0\.2:/,
      );
      after = await pids();
      await run("carillon rollout replace b --host 127.0.0.2");
      expect(await pids()).toBe(after);

      // The cluster removes a node, and the directory still lists it.
      await run(`sh cli.sh nodes drain c 2>&1 && ${kill("c")}; sh cli.sh nodes remove c 2>&1`);
      expect(await run("sh up.sh --restart")).toMatch(/^skipping c: [^]*^up to date and ready: a, b$/m);

      // No node could start with this file, so none is stopped.
      after = await pids();
      machine.write(`${directory}/carillon.toml`, text.replace("link", "lnik"));
      const refused = await machine.run("sh up.sh", { directory });
      expect([refused.code, await pids()]).toEqual([2, after]);
      expect(refused.stderr).toContain('did you mean "link"?');
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
);

withMachine("drop-ins follow the directory, and no rollout leaves a node's data behind", async () => {
  await using machine = await Machine.make();
  const [folder, directory] = [newFolder(), "/root/deploy"];
  try {
    await deployed(folder, ["systemd", "--nodes", "localhost", "--no-tls"]);
    bring(machine, join(folder, "deploy/systemd"), directory);
    machine.write("/usr/local/bin/systemctl", systemctl, 0o755);
    const run = async (script: string): Promise<string> => {
      const { code, stdout, stderr } = await machine.run(script, { directory });
      expect(code, stderr).toBe(0);
      return stdout + stderr;
    };
    const [own, installed] = ["carillon@.service.d", "/etc/systemd/system/carillon@.service.d"];
    await run(
      `printf '%032d\\n' 1 > /etc/machine-id; mkdir -p ${own} ${installed}; : > ${installed}/admin.conf`,
    );
    await run("sh up.sh && sh cli.sh kv put paid yes");
    expect(await run(`printf '[Service]\\nNice=1\\n' > ${own}/mine.conf; sh up.sh && ls ${installed}`))
      .toMatch(/restarting localhost[^]*\nadmin.conf\nmine.conf\n$/);
    expect(await run(`rm ${own}/mine.conf; sh up.sh && ls ${installed}`)).toMatch(
      /restarting[^]*\nadmin.conf\n$/,
    );

    const moved =
      `printf '[Service]\\r\\nExecStart=carillon start --node.data /srv/%%i\\r\\n' > ${own}/data.conf`;
    expect(await run(`${moved}; ! sh up.sh`)).toContain(
      "its data is in /var/lib/carillon/localhost, and the unit would start it empty in /srv/localhost.",
    );
    expect(await run(`rm ${own}/data.conf; sh up.sh && sh cli.sh kv get paid`)).toMatch(/yes\n?$/);

    const remove =
      "systemctl stop carillon@localhost; systemctl disable carillon@localhost; rm -r /var/lib/carillon";
    expect(await run(`${remove}; sh up.sh`)).toContain("gets a new cluster.id");
    expect(await run(`${remove}; printf '%032d\\n' 2 > /etc/machine-id; ! sh up.sh`)).toContain(
      "another identity",
    );
    await run("sh up.sh --new-cluster && sh cli.sh kv put paid again");
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
});

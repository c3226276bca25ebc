/** Hosts with two nodes each, installed by the driver for systemd. Loopback addresses stand for the machines. */
import { expect } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { bring, deployed, newFolder, restarts } from "./kit.ts";
import { Machine, withMachine } from "./machine.ts";

withMachine(
  "each node gets its port and its share of memory, and a host is replaced as a whole",
  async () => {
    await using machine = await Machine.make();
    const folder = newFolder();
    try {
      const nodes = ["a", "b"].flatMap((letter, slot) =>
        [1, 2, 3].map((host) => {
          const [address, port] = [`127.0.0.${host}`, 4_000 + 100 * host + 10 * slot];
          return `[[nodes]]\nname = "m${host}-${letter}"\nhost = "m${host}"\nlink = "${address}:${
            port + 1
          }"\nhttp = "http://${address}:${port}"\n`;
        })
      );
      writeFileSync(join(folder, "carillon.toml"), `${nodes.join("")}[regions.local]\nshards = "auto"\n`);
      await deployed(folder, ["systemd"]);
      const directory = "/root/deploy";
      bring(machine, join(folder, "deploy/systemd"), directory);
      machine.write(
        "/usr/local/bin/systemctl",
        readFileSync(join(import.meta.dir, "systemctl.sh"), "utf8"),
        0o755,
      );
      const run = async (script: string): Promise<string> => {
        const { code, stdout, stderr } = await machine.run(script, { directory });
        expect(code, `${script}\n${stdout}${stderr}`).toBe(0);
        return stdout;
      };
      // As for machines with addresses of their own.
      await run(`sed -i 's/^\\[listen\\]$/&\\nhttp = ":4100"/' carillon.toml && sh up.sh`);
      const dropIn = (node: string): Promise<string> =>
        run(`tail -n +3 /etc/systemd/system/carillon@${node}.service.d/10-machine.conf`);
      expect(await dropIn("m2-b")).toBe(
        "Environment=CARILLON_NODE_HOST=m2\nEnvironment=CARILLON_LISTEN_HTTP=[::]:4210\nMemoryMax=45%\n",
      );
      await run(
        "timeout 60 sh -c 'until sh cli.sh groups ls | grep -q ^local.2; do sleep 1; done'; sh cli.sh kv put a 1",
      );
      expect(await run("sh up.sh")).not.toContain("restarting");

      await run(
        "kill -9 $(cat /run/carillon-m2-*.pid); sleep 1; carillon rollout replace m2 --host 127.0.0.4",
      );
      expect(await run("VIA=m2-b sh cli.sh kv get a")).toBe("1");
      expect(await dropIn("m2-a")).toMatch(/HOST=127.0.0.4\n.*\nMemoryMax=45%/);
      expect(restarts(await machine.run("sh up.sh", { directory }))).toEqual([]);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
);

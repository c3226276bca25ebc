/** Shared connections with real OpenSSH. Each connection starts an sshd of its own on a pipe, so no port is involved. */
import { expect } from "bun:test";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { closeConnections, withConnection } from "../../../../edge/runtime/ssh.ts";
import { isAlive, type Ran, runTool } from "../../../../edge/runtime/subprocess.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { until } from "../../../harness/until.ts";
import { newFolder } from "../deploy/kit.ts";

needs("root and sshd", process.getuid?.() === 0 && existsSync("/usr/sbin/sshd"))(
  "commands share one connection, until it is lost or closed",
  async () => {
    const directory = newFolder();
    const [key, log] = [join(directory, "key"), join(directory, "log")];
    const variables = { PATH: `${directory}:${process.env["PATH"]}` };
    const run = (words: readonly string[]): Promise<Ran> =>
      runTool(["sh", "-c", 'exec "$@"', "sh", ...words], { variables });
    const programs = {
      server:
        `echo $$ >> ${log}; exec /usr/sbin/sshd -i -f /dev/null -h ${key} -o AuthorizedKeysFile=${key}.pub -o StrictModes=no`,
      ssh: `exec ${
        Bun.which("ssh")
      } -F /dev/null -i ${key} -o ProxyCommand=${directory}/server -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$@"`,
    };
    const servers = (): number[] => readFileSync(log, "utf8").trim().split("\n").map(Number);
    let socket = "";
    const burst = async (count = 4): Promise<void> => {
      const indexes = Array.from({ length: count }, (_, index) => index);
      const said = await Promise.all(
        indexes.map((index) =>
          withConnection("a.invalid", run, ({ options, prefix }) => {
            socket = options.at(-1)!.split("=")[1]!;
            return run([
              ...index % 2 ? [...prefix, "ssh"] : ["ssh", ...options],
              "a.invalid",
              `sleep 0.5; printf ${index}`,
            ]);
          })
        ),
      );
      expect(said.map(({ stdout, stderr }) => stdout || stderr)).toEqual(indexes.map(String));
    };
    try {
      mkdirSync("/run/sshd", { recursive: true });
      for (const [name, text] of Object.entries(programs)) {
        writeFileSync(
          join(directory, name),
          `#!/bin/sh\n${text}\n`,
          { mode: 0o755 },
        );
      }
      await run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]);
      await burst();
      // More than the sessions that sshd allows on one connection.
      await burst(16);
      expect(servers()).toHaveLength(1);
      await run(["ssh", "-S", socket, "a.invalid", "kill -9 $PPID"]);
      await until("ssh has noticed the loss", () => !existsSync(socket));
      await burst();
      expect(servers()).toHaveLength(2);
      closeConnections();
      await until("the connection has ended", () => !isAlive(servers()[1]!));
    } finally {
      closeConnections();
      rmSync(directory, { recursive: true, force: true });
    }
  },
);

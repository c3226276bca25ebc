/** Fly.io, through flyctl. A variable of a node's machine records the files from which it was deployed. */
import { toBase64 } from "../../../services/memory/text.ts";
import { joinPath, readBytes } from "../../runtime/system.ts";
import { configFile, invitationOf, secretPaths, secretsDirectory } from "../deploy/files.ts";
import { appOf, startFile } from "../deploy/fly.ts";
import { tlsInVolume } from "../deploy/image.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { certificateTransfer } from "./certificate_transfer.ts";
import type { Driver } from "./driver.ts";
import { FlyApps } from "./fly_apps.ts";
import { filesIn, inContainer, readScript, receiptScript } from "./node_files.ts";
import { commandMs, logIn, quote, slowMs, type Workspace } from "./workspace.ts";

const variable = "DEPLOYED_FILES";

export function flyDriver(workspace: Workspace): Driver {
  const apps = new FlyApps(workspace);
  const digestOf = ({ name }: DeployNode, config?: Uint8Array): Promise<string> =>
    workspace.digestOf([
      `${name}.toml`,
      "Dockerfile",
      "carillon",
      configFile,
      startFile,
      secretPaths.tokenEnv,
    ], config);
  const deploy = (
    node: DeployNode,
    ...flags: readonly string[]
  ): string[] => ["fly", "deploy", "--app", appOf(node), "--config", `${node.name}.toml`, ...flags];
  // Fly splits the command into words, and runs it without a shell.
  const ssh = (node: DeployNode, script: string): string[] => [
    ...["fly", "ssh", "console", "--quiet", "--pty=false", "--app", appOf(node)],
    ...["--command", `sh -c ${quote(script)}`],
  ];

  /** Sets secrets for the next deployment, from those of the files that exist. Arguments would be visible to all users. */
  async function stage(node: DeployNode, paths: Readonly<Record<string, string>>): Promise<void> {
    for (const [name, path] of Object.entries(paths)) {
      const input = await workspace.read(path);
      if (input === null) continue;
      const command = ["fly", "secrets", "set", "--app", appOf(node), "--stage", `${name}=-`];
      await workspace.must(`set the secret ${name} of ${node.name}`, command, { input });
    }
  }

  const certificateOf = ({ name }: DeployNode): Record<string, string> => ({
    TLS_CERT: `${secretPaths.tls}/${name}.crt`,
    TLS_KEY: `${secretPaths.tls}/${name}.key`,
    TLS_CA: secretPaths.ca,
  });

  return {
    async stateOf(node) {
      const machine = await apps.machineOf(node);
      if (machine === null) return "absent";
      return machine.state === "started" && machine.host_status !== "unreachable" ? "running" : "stopped";
    },
    location: () => apps.location(),
    mayHaveData: (node) => apps.hasVolume(node),
    isCurrent: async (node, config) =>
      (await apps.machineOf(node))?.config?.env?.[variable] === await digestOf(node, config),
    async filesOf(node) {
      const files = filesIn(node, await workspace.run(ssh(node, readScript(node, inContainer(tlsInVolume)))));
      const ca = files.get(secretPaths.ca);
      // The start script appends a line break.
      return ca?.at(-2) === 10 ? files.set(secretPaths.ca, ca.subarray(0, -1)) : files;
    },
    async saveReceipt(node, text) {
      const { script, input } = receiptScript(text);
      await workspace.must(`record the files of ${node.name}`, ssh(node, script), { input });
    },
    async crashOf(node) {
      if (!["stopped", "failed"].includes((await apps.machineOf(node))?.state ?? "")) return null;
      return logIn(await workspace.run(["fly", "logs", "--app", appOf(node), "--no-tail"]));
    },
    check: ([first]) => workspace.requireSecrets(`install ${first!.name}`),
    async prepare(nodes) {
      // One after the other, because each volume avoids the hosts of the earlier ones.
      for (const node of nodes) await apps.provide(node);
    },
    warnings: () => apps.sharedHosts(),
    async install(node) {
      await workspace.require(`install ${node.name}`, [secretPaths.tokenEnv]);
      // The deployment then finds the image in the builder's cache, and follows the check of the quorums closely.
      await workspace.must(`build the image of ${node.name}`, deploy(node, "--build-only"), {
        limitMs: slowMs,
      });
      const token = (await workspace.read(secretPaths.tokenEnv))!;
      const files = (await workspace.nodeSecrets()).map(async (name) =>
        `${name}:${toBase64(await readBytes(joinPath(workspace.directory, secretPaths.node, name)))}`
      );
      // A secret cannot be empty.
      const input = `${token.trimEnd()}\nNODE_FILES=${(await Promise.all(files)).join()},\n`;
      const command = ["fly", "secrets", "import", "--app", appOf(node), "--stage"];
      await workspace.must(`set the secrets of ${node.name}`, command, { input });
      await stage(node, {
        ...!node.isInvited && { NODE_KEY: `${secretsDirectory}/${node.name}.key` },
        INVITATION: invitationOf(node.name),
        ...workspace.plan.shipsCertificates && certificateOf(node),
      });
    },
    async restart(node) {
      const before = await apps.machineOf(node);
      await workspace.must(`deploy ${node.name}`, [
        ...deploy(node, "--ha=false", "--env", `${variable}=${await digestOf(node)}`),
        // "immediate" may return while the old process still runs. "rolling" waits until the node is ready, which
        // may depend on nodes that are down.
        ...["--strategy", await apps.isServing(node) ? "rolling" : "immediate"],
      ], { limitMs: slowMs });
      const atRest = ["stopped", "suspended"];
      // A deployment leaves a stopped or suspended machine at rest.
      const machine = atRest.includes(before?.state ?? "") ? await apps.machineOf(node) : null;
      if (machine === null || !atRest.includes(machine.state)) return;
      await workspace.must(`start ${node.name}`, [
        "fly",
        "machine",
        "start",
        machine.id,
        "--app",
        appOf(node),
      ]);
    },
    async sendCertificate(node) {
      await stage(node, certificateOf(node));
      const { script, input } = await certificateTransfer(workspace, node, tlsInVolume);
      await workspace.must(`send ${node.name} its certificate`, ssh(node, script), { input });
    },
    async exec(node, script, options = {}) {
      const ran = await workspace.run(ssh(node, script), { ...options, limitMs: commandMs });
      // flyctl exits with 1 for every failure, and names the script's code in its message.
      const code = /Process exited with status (\d+)/.exec(ran.stderr)?.[1];
      return ran.code === 1 && code !== undefined ? { ...ran, code: Number(code) } : ran;
    },
    retire: (node) => apps.empty(node),
    logOf: (node) => `fly logs --app ${appOf(node)}`,
  };
}

/** carillon start: runs one node of a cluster from its configuration. */
import { checkSafety, riskWarnings } from "../../config.ts";
import { parseInvitation } from "../../cluster/document/invitation.ts";
import { invitationVariable } from "../../config/settings.ts";
import { join } from "../../node/membership/join.ts";
import { openNode } from "../../node/open.ts";
import type { LocalCarillon, NodeOptions } from "../../node/options.ts";
import { isRemoval } from "../../node/resolve.ts";
import { keepFreedMemory } from "../../runtime/freed_memory.ts";
import { canListen } from "../../runtime/interfaces.ts";
import { sinceStartMs } from "../../runtime/system.ts";
import { version } from "../../version.ts";
import type { Call } from "../command.ts";
import { checkFirstStart } from "./data_directory.ts";
import { reportHealth } from "./in_image.ts";
import { ignoreLostOutput, nodeHooks, serveUntilStopped } from "./serve.ts";
import { followConfig } from "./reload.ts";
import { afterRemoval } from "./removed.ts";
import { checkNotRemoved, configOf, invitationIn, ownIn, standaloneOptions } from "./settings.ts";

export async function start(call: Call): Promise<number> {
  keepFreedMemory();
  ignoreLostOutput(call);
  let running: LocalCarillon | null = null;
  const stopReporting = reportHealth(call, () => running);
  try {
    return await run(call, (node) => running = node);
  } catch (error) {
    running = null;
    if (!isRemoval(error)) throw error;
    return await afterRemoval(call, error);
  } finally {
    stopReporting();
  }
}

/** If the cluster removes the node, this closes it and throws that error. */
async function run(call: Call, onOpen: (node: LocalCarillon) => void): Promise<number> {
  const { output, runtime } = call;
  const invited = call.text("join") ?? (call.environment[invitationVariable] || undefined);
  const invitation = invited === undefined ? await invitationIn(call) : parseInvitation(invited);
  const own = await ownIn(call, invitation);
  if (own === undefined) await checkNotRemoved(call);
  const { config, file, sources } = await configOf(call, own);
  checkSafety(config, call.on("insecure"));
  const recordStart = await checkFirstStart(call, sources, config, invitation !== null);
  for (const warning of config.warnings) {
    await output.note(`${output.paint("yellow", "!", "stderr")} ${warning}`);
  }
  for (const line of riskWarnings(config)) await output.note(output.paint("red", `! ${line}`, "stderr"));
  const hooks = nodeHooks(call, { node: own?.name ?? config.self, quiet: false });
  let onRemoved: (reason: Error) => void;
  const removal = new Promise<Error>((resolve) => onRemoved = resolve);
  const options: NodeOptions = {
    ...standaloneOptions(config),
    topology: config.topology,
    self: config.self,
    ...config.clusterId && { clusterId: config.clusterId },
    http: canListen(config.http),
    ...config.etcd && { etcd: canListen(config.etcd) },
    ...(config.link === null ? {} : { link: canListen(config.link) }),
    keys: Object.fromEntries(config.keys),
    keyFile: config.keyFile,
    joinFile: config.joinFile,
    links: config.links,
    ...config.domains,
    credentials: config.credentials ?? [],
    delays: config.delays,
    ...hooks,
    onCrash: (error) => isRemoval(error) ? onRemoved(error) : hooks.onCrash(error),
  };
  /** Settles like `work`, unless the node is removed first. A failure caused by the removal loses the race. */
  const unlessRemoved = <T>(work: Promise<T>): Promise<T> =>
    Promise.race([
      removal.then((reason): never => {
        throw reason;
      }),
      work,
    ]);
  const node = invitation === null
    ? await openNode(options, runtime)
    : await unlessRemoved(join(options, invitation, runtime));
  onOpen(node);
  await recordStart();
  const { node: name, cluster } = await node.status();
  const facts = {
    node: name,
    cluster,
    http: node.url,
    ...node.etcdUrl !== null && { etcd: node.etcdUrl },
    link: node.linkAddress,
    data: config.durability === "memory" ? null : config.data,
    durability: config.durability,
    config: file,
    version,
    readyMs: Math.round(sinceStartMs()),
  };
  if (output.format !== "text") await output.json(facts);
  else {
    await output.line(
      `carillon ${version}  node ${facts.node} of cluster ${facts.cluster} · HTTP ${facts.http}${
        facts.etcd ? ` · etcd ${facts.etcd}` : ""
      } · link ${facts.link ?? "none"} · ` +
        `data ${facts.data ?? "in memory"} (${facts.durability}) · started in ${facts.readyMs} ms`,
    );
  }
  if (output.format === "text") void reportReady(call, node);
  const isAlone = file === null && node.linkAddress === null && config.tokenFiles.length === 0;
  const forget = isAlone ? () => {} : followConfig(call, node, { config, file, own, data: sources.data });
  try {
    return await unlessRemoved(serveUntilStopped(node, call, {
      ...hooks,
      withInput: call.on("stop-with-input"),
      reloads: file !== null,
    }));
  } finally {
    forget();
    await node.close();
  }
}

/** Prints a line when the node is ready, however long that takes, unless it is stopped first. */
async function reportReady({ output }: Call, node: LocalCarillon): Promise<void> {
  await node.ready(Infinity).then(
    () => output.line(`ready after ${Math.round(sinceStartMs())} ms`),
    () => {},
  );
}

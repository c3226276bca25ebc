/** carillon config …: shows and validates the configuration that a node would start with. */
import { Partitions } from "../../../services/call/partitions.ts";
import { binaryText } from "../../../services/memory/text.ts";
import { readSaved } from "../../cluster/store/config_file.ts";
import { differenceNotice } from "../../node/membership/differences.ts";
import { withMeta } from "../../cluster/document/document.ts";
import { parseCluster } from "../../cluster/regions/input.ts";
import { checkSafety, type Config, riskWarnings } from "../../config.ts";
import { joinOf } from "../../config/keys.ts";
import { formatAddress } from "../../config/read.ts";
import type { GroupInput } from "../../config/tables.ts";
import { nameOf } from "../../health/status.ts";
import { isExpired } from "../../network/link/join/token.ts";
import { checkToken, readTokenFile } from "../../network/link/join/token_file.ts";
import { checkListed, readKeyFile } from "../../network/link/keys/key_file.ts";
import { ServedCertificate } from "../../node/ports/served_certificate.ts";
import { isDirectory, isForbidden, isThere } from "../../runtime/system.ts";
import { loadAuthorities } from "../../security/tls/load.ts";
import { isPemText } from "../../security/tls/pem.ts";
import { authoritiesProblem, chainProblem, factsIn } from "../../security/tls/validity.ts";
import { checkMembers } from "../../storage/journal/members.ts";
import { type Call, exits } from "../command.ts";
import { checkFirstStart } from "./data_directory.ts";
import { configOf, ownIn } from "./settings.ts";
import { runtime } from "#runtime";

export async function check(call: Call): Promise<number> {
  const own = await ownIn(call);
  const { config, file, sources } = await configOf(call, own);
  // The file has the key of an earlier node of this name, which the cluster has removed.
  const isSuccessor = own !== undefined &&
    parseCluster(config.topology).nodes.some(({ id, name }) => name === own.name && id !== own.id) &&
    !own.keys.some((key) => config.keys.get(own.name)?.includes(key));
  checkSafety(config, call.on("insecure"));
  // The check may run on another machine, which lacks the data directory.
  const empty = await checkFirstStart(call, sources, config, own !== undefined).then(
    () => [],
    (error: Error) => [error.message],
  );
  const { output } = call;
  const warnings = [
    ...config.warnings,
    ...riskWarnings(config),
    ...empty,
    ...keylessGroups(config),
    ...gaps(config),
    ...expiredJoins(config),
    ...isSuccessor ? [] : await keyWarnings(config),
    ...await tlsWarnings(config),
    ...isSuccessor ? [] : await memberWarnings(call, config),
  ];
  if (output.format !== "text") {
    await output.json({ ok: true, file, warnings });
    return exits.fine;
  }
  for (const warning of warnings) await output.note(`${output.paint("yellow", "!", "stderr")} ${warning}`);
  const nodes = config.topology.nodes.length;
  const groups = parseCluster(config.topology).groups.length;
  await output.line(
    `${output.paint("green", "✓")} ${
      file ?? "no configuration file"
    }: node "${config.self}", one of ${nodes}, with ${groups} group${groups === 1 ? "" : "s"} and HTTP on ${
      formatAddress(config.http)
    }`,
  );
  return exits.fine;
}

/** A group without keys is rarely intended: usually its `keys` line was forgotten. */
function keylessGroups({ topology }: Config): string[] {
  return parseCluster(topology).groups.filter(({ keys, spans }) => keys.length === 0 && spans.length === 0)
    .map(({ name }) =>
      `group "${name}" owns no keys: it orders only logs and messages that name it; to give it keys, add keys = [{ from = …, to = … }]`
    );
}

function gaps({ topology }: Config): string[] {
  const owned = new Partitions(parseCluster(topology)).within("", null, false);
  const shown = (key: string): string => JSON.stringify(binaryText(key));
  const found = [...owned, null].flatMap((part, index) => {
    const end = index === 0 ? "" : owned[index - 1]!.to;
    if (end === null || part?.from === end) return [];
    return [`from ${shown(end)} ${part === null ? "on" : `to ${shown(part.from)}`}`];
  });
  return found.length === 0 ? [] : [`no group owns the keys ${found.join(", ")}: writes to them are refused`];
}

function expiredJoins({ keys }: Config): string[] {
  const { wall } = runtime.clock.now();
  return [...keys.keys()].flatMap((name) => {
    const join = joinOf(keys, name);
    return join === null || !isExpired(join, wall) ? [] : [
      `the join token of node "${name}" has expired: only nodes that already know its key accept it; list its key, or a new token from "carillon init --token ${name}"`,
    ];
  });
}

/**
 * Throws if the node could not start with its key file or join token. A missing file is only a warning, because the
 * check may run on a different machine.
 */
async function keyWarnings({ self, link, keyFile, joinFile, keys }: Config): Promise<string[]> {
  if (link === null || !keys.has(self)) return [];
  if (await isForbidden(keyFile)) return [`${keyFile} was not checked: this user may not read its directory`];
  const join = joinOf(keys, self);
  if (join !== null) {
    if (!await isThere(joinFile)) {
      return [`there is no join token ${joinFile} on this machine; the node needs it to start`];
    }
    checkToken(self, await readTokenFile(joinFile, runtime.cryptography), join, joinFile);
    // The node creates its key file when it starts for the first time.
    if (await isThere(keyFile)) await readKeyFile(keyFile, runtime.cryptography);
    return [];
  }
  if (!await isThere(keyFile)) {
    return [`there is no key file ${keyFile} on this machine; run "carillon init" on the node's machine`];
  }
  checkListed(self, await readKeyFile(keyFile, runtime.cryptography, keys.has(self)), keys, keyFile);
  return [];
}

/** Throws if the node could not start with its TLS files. As for the key file, a missing one is only a warning. */
async function tlsWarnings({ tls = {} }: Config): Promise<string[]> {
  const warnings: string[] = [];
  const isMissing = async (source: string | undefined): Promise<boolean> => {
    if (source === undefined || isPemText(source) || await isThere(source)) return false;
    warnings.push(
      await isForbidden(source)
        ? `${source} was not checked: this user may not read its directory`
        : `there is no file ${source} on this machine; the node needs it to start`,
    );
    return true;
  };
  for (const name of ["ca", "etcdClientCa"] as const) {
    const source = tls[name];
    if (source === undefined || await isMissing(source)) continue;
    const problem = authoritiesProblem(factsIn(await loadAuthorities(source, `tls.${name}`)));
    if (problem !== null) warnings.push(`tls.${name} verifies no certificate: ${problem}`);
  }
  const isPair = tls.cert !== undefined && tls.key !== undefined;
  if (isPair && [await isMissing(tls.cert), await isMissing(tls.key)].includes(true)) return warnings;
  const served = await ServedCertificate.load({ ...tls, ca: undefined, etcdClientCa: undefined });
  const problem = served && chainProblem(served.current.chain);
  return problem ? [...warnings, `clients will refuse the certificate of tls.cert: ${problem}`] : warnings;
}

/**
 * Throws if the node's data directory was used with different members. A missing directory is accepted, because the
 * check may run on a different machine.
 */
async function memberWarnings(
  { runtime }: Call,
  { data, durability, topology, self }: Config,
): Promise<string[]> {
  if (durability === "memory" || !await isDirectory(data)) return [];
  const parsed = parseCluster(topology);
  const warnings: string[] = [];
  const disk = await runtime.openDisk(data);
  const saved = await readSaved(disk, runtime.crc32);
  const tools = {
    disk,
    crc32: (bytes: Uint8Array, seed?: number) => runtime.crc32(bytes, seed),
    log: (sentence: string) => void warnings.push(sentence),
  };
  const record = saved?.document ??
    (await checkMembers(tools, withMeta(parsed), parsed.nodes.find(({ name }) => name === self)!.id))
      .topology;
  const notice = differenceNotice(parsed, topology, record);
  return notice === null ? warnings : [...warnings, notice.replace("The", "the")];
}

/** The groups of the file, and those that follow from its regions. */
function placedGroups({ topology }: Config): readonly GroupInput[] {
  const { nodes, groups } = parseCluster(topology);
  const named = (ids: readonly number[]): string[] => ids.map(nameOf(nodes));
  return groups.map(({ name, id, acceptors, learners, keys }) =>
    topology.groups?.find((group) => group.name === name) ??
      { name, id, acceptors: named(acceptors), learners: named(learners), keys }
  );
}

export async function show(call: Call): Promise<number> {
  const { config } = await configOf(call, await ownIn(call));
  const { output } = call;
  const origin = call.on("origin");
  const { regions, global } = config.topology;
  const groups = (regions ?? global) === undefined ? config.topology.groups : placedGroups(config);
  if (output.format !== "text") {
    await output.json({
      settings: config.origins,
      nodes: config.topology.nodes.map((node) => ({ ...node, keys: config.keys.get(node.name) ?? [] })),
      groups: groups ?? [],
      ...regions !== undefined && { regions },
      ...global !== undefined && { global },
      delays: Object.fromEntries(config.delays),
    });
    return exits.fine;
  }
  await output.table(
    origin ? ["SETTING", "VALUE", "FROM"] : ["SETTING", "VALUE"],
    config.origins.map((one) => origin ? [one.key, one.value, one.origin] : [one.key, one.value]),
  );
  if (config.topology.nodes.length > 1 || groups !== undefined) {
    await output.line();
    await output.table(
      ["NODE", "REGION", "LINK", "HTTP", "KEYS"],
      config.topology.nodes.map((node) => [
        node.name,
        node.region ?? "local",
        node.link ?? null,
        node.http ?? null,
        config.keys.get(node.name)?.join(" ") || null,
      ]),
    );
    await output.line();
    await output.table(
      ["GROUP", "ACCEPTORS", "SPANS"],
      (groups ?? []).map((
        group,
      ) => [group.name, group.acceptors?.join(" ") ?? "all", group.spans?.join(" ") ?? null]),
    );
  }
  return exits.fine;
}

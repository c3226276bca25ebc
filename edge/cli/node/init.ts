/**
 * carillon init: creates a node's key file and prints the node's entry for the cluster's configuration file. Only the
 * entry goes to standard output, so that `carillon init … >> carillon.toml` appends it; messages go to standard
 * error. With --token, it creates a join token for a node that has no key yet, and prints the line that lists the
 * node until its key is known.
 */
import type { ClusterNode } from "../../cluster/document/document.ts";
import { readSaved } from "../../cluster/store/config_file.ts";
import { domainsOf } from "../../cluster/document/domains.ts";
import { loadOwn, type OwnSettings } from "../../config.ts";
import { keyLine, lines } from "../../config/toml_text.ts";
import { addKey, dropKeys, makeKeyFile } from "../../network/link/keys/key_file.ts";
import { type KeyPair, keyText } from "../../network/link/keys/key.ts";
import { newToken } from "../../network/link/join/token.ts";
import { unixMillis } from "../../runtime.ts";
import { isDirectory } from "../../runtime/system.ts";
import { type Call, exits } from "../command.ts";
import { nodeSourcesOf } from "./settings.ts";
import { runtime } from "#runtime";

export async function init(call: Call): Promise<number> {
  const newcomer = call.text("token");
  if (newcomer !== undefined) return await token(call, newcomer);
  if (call.text("valid") !== undefined) {
    call.fail("--valid is the lifetime of a join token and requires --token NODE");
  }
  const [rotate, drop] = [call.on("rotate"), call.on("drop")];
  if (rotate && drop) {
    call.fail(
      "--rotate and --drop cannot be combined: every node must learn the new key before the old one is dropped",
    );
  }
  const given = loadOwn(await nodeSourcesOf(call));
  const known = await knownOf(call, given);
  const own = known === undefined ? given : { ...given, name: known.name, node: entryOf(known, given.node) };
  const { keys, messages } = rotate
    ? await added(own, known)
    : drop
    ? await dropped(own, known)
    : await made(own);
  const texts = keys.map(({ publicKey }) => keyText(publicKey));
  const { output } = call;
  if (output.format !== "text") {
    await output.json({ node: own.name, keys: texts, file: own.keyFile, lines: linesOf(own, texts) });
    return exits.fine;
  }
  for (const line of messages) await output.note(line);
  await output.line(linesOf(own, texts).join("\n"));
  return exits.fine;
}

const validMs = { usual: 3_600_000, min: 60_000, max: 7 * 86_400_000 } as const;

/** The token is only printed, never stored. */
async function token(call: Call, name: string): Promise<number> {
  if (call.on("rotate") || call.on("drop")) {
    call.fail(
      "--token is for a node that has no key yet; --rotate and --drop are for one that has keys",
    );
  }
  const forMs = call.duration("valid") ?? validMs.usual;
  if (forMs < validMs.min || forMs > validMs.max) {
    call.fail("--valid must be from 1m to 168h: a join token is for a node that starts soon");
  }
  const { token, listing } = newToken(runtime, unixMillis(runtime.clock.now().wall) + forMs);
  const until = new Date(listing.expiresAt).toISOString();
  const line = `join = "${listing.text}"`;
  const { output } = call;
  if (output.format !== "text") {
    await output.json({ node: name, token, join: listing.text, expires: until, lines: [line] });
  } else {
    await output.note(
      `the first line is the join token, a secret of node ${name}: save it as join.token in its data directory, with mode 600; it is not shown again`,
    );
    await output.note(
      `the second line is for the [[nodes]] entry of ${name} on every node, in place of a key; ${name} must first connect before ${until}`,
    );
    await output.line(token);
    await output.line(line);
  }
  return exits.fine;
}

interface Done {
  readonly keys: readonly KeyPair[];
  /** Messages that report what was done and what to do next. */
  readonly messages: readonly string[];
}

async function made({ name, keyFile, listed }: OwnSettings): Promise<Done> {
  const { keys, made } = await makeKeyFile(keyFile, runtime);
  const here = made
    ? `created ${keyFile}, the private key of node ${name}: keep it on this machine`
    : `${keyFile} already exists and was not changed`;
  const known = keys.every(({ publicKey }) => listed.includes(keyText(publicKey)));
  return {
    keys,
    messages: [
      here,
      known
        ? "the configuration file lists its key:"
        : "add these lines to the configuration file, which is the same on every node:",
    ],
  };
}

async function added({ name, keyFile }: OwnSettings, known: ClusterNode | undefined): Promise<Done> {
  const keys = await addKey(keyFile, runtime);
  const next = known === undefined
    ? `next, list all keys of ${name} on every node, as below; then only the last one; then run "carillon init --drop" here`
    : `a running node announces the new key to the cluster within seconds; then run "carillon init --drop" here`;
  return {
    keys,
    messages: [`${keyFile} now has an additional key, which a running node accepts immediately`, next],
  };
}

/**
 * Returns this node's entry in the cluster's stored configuration, with its newest key last. Undefined while the
 * configuration file still applies.
 */
async function knownOf({ runtime }: Call, { data }: OwnSettings): Promise<ClusterNode | undefined> {
  const saved = await isDirectory(data) ? await readSaved(await runtime.openDisk(data), runtime.crc32) : null;
  return saved?.document.nodes.find(({ id }) => id === saved.self);
}

/** A node that has always run standalone has no stored addresses, so those from its settings are used. */
function entryOf(known: ClusterNode, given: OwnSettings["node"]): OwnSettings["node"] {
  const { name, region, link, http } = known;
  if (link === "") return { ...given, name };
  return {
    name,
    ...(region === "local" ? {} : { region }),
    ...domainsOf(known, undefined),
    link,
    ...(http === "" ? {} : { http }),
  };
}

async function dropped(
  { name, keyFile, listed }: OwnSettings,
  known: ClusterNode | undefined,
): Promise<Done> {
  const { keys, dropped } = await dropKeys(keyFile, known?.keys.slice(-1) ?? listed, runtime);
  const what = dropped.length === 0
    ? `no key was deleted: ${
      known === undefined ? "the configuration file lists all of them" : "there is only one"
    }`
    : `deleted the key${dropped.length === 1 ? "" : "s"} ${dropped.join(" and ")}`;
  return { keys, messages: [`${keyFile}: ${what}`, `the entry of ${name} in the configuration file:`] };
}

/** The node's entry for the configuration file. */
function linesOf(
  { node: { name, region, zone, host, link, http } }: OwnSettings,
  keys: readonly string[],
): string[] {
  return ["[[nodes]]", ...lines({ name, region, zone, host, link, http, ...keyLine(keys) })];
}

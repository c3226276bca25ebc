/** carillon nodes invite: prints the commands that join new machines to the cluster. */
import type { Admin } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { isLoopback } from "../../config/read.ts";
import { invitationVariable, variableOf } from "../../config/settings.ts";
import { anonymousName, rootName } from "../../security/credentials/record.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, tokenOf, urlsOf, withNode } from "../connect.ts";
import { certificateExpiryIn } from "../doctor/samples.ts";
import { word } from "../failure.ts";

const tokenVariable = variableOf("listen.token");

interface Joining extends Record<"name" | "http" | "invitation", string> {
  readonly token: string | undefined;
  /** The node announces these itself. */
  readonly zone: string | undefined;
  readonly host: string | undefined;
  readonly hasTls: boolean;
}

export function invite(call: Call): Promise<number> {
  const names = call.operands;
  checkDistinct(call, names, "the node");
  const [links, urls] = [addressesIn(call, "link"), addressesIn(call, "http")];
  const hosts = hostsIn(call);
  return withNode(call, async ({ admin }) => {
    const { nodes: before } = await admin.config(timeoutOf(call));
    const token = await rootTokenWord(call, admin);
    // An https URL alone may be that of a proxy.
    const servesTls = urlsOf(call).some((url) => /^https:/i.test(url)) &&
      certificateExpiryIn(await admin.metrics()) !== null;
    const invited = names.map((name, index) => {
      const isNew = !before.some((node) => node.name === name);
      const isHostName = /^[\w.-]+$/.test(name) && URL.canParse(`https://${name}:4100`);
      const http = urls[index] ?? (servesTls && isNew && isHostName ? `https://${name}:4100` : undefined);
      return { name, isNew, node: { region: call.text("region"), link: links[index], http } };
    });
    // A mistake in the last node should not leave the first ones invited.
    for (const { name, node } of invited.slice(1)) {
      await admin.inviteNode(name, { ...timeoutOf(call), ...node, dryRun: true });
    }
    for (const [index, { name, isNew, node }] of invited.entries()) {
      const config = await admin.inviteNode(name, {
        ...timeoutOf(call),
        ...node,
        dryRun: call.on("dry-run"),
      });
      const { invitation } = config;
      if (call.output.format !== "text") await call.output.json(config);
      else if (invitation === null) await call.output.note(`${name} would be invited; nothing was changed`);
      else {
        if (index > 0) await call.output.note("");
        const { http } = config.nodes.find((node) => node.name === name)!;
        await showInvitation(call, {
          name,
          http,
          invitation,
          token,
          zone: call.text("zone"),
          host: hosts[index],
          hasTls: servesTls && http.startsWith("https:"),
        });
      }
      if (invitation !== null && !isNew) {
        await call.output.note(`\nThe earlier invitation for ${name} is no longer valid.`);
      }
    }
    if (before.length === 1 && call.output.format === "text" && !call.on("dry-run")) {
      await call.output.note(
        `\nAfter the join, copy the nodes, groups and regions from "carillon config export" into the file of ${
          before[0]!.name
        }. ` +
          "It needs them to rejoin if it loses its disk.",
      );
    }
    return exits.fine;
  });
}

/** One address for each node: from a list, or from a pattern with `{node}`. Empty without the flag. */
function addressesIn(call: Call, flag: "link" | "http"): readonly string[] {
  const [text, names] = [call.text(flag), call.operands];
  if (text === undefined) return [];
  const addresses = names.length === 1 || text.includes("{node}")
    ? names.map((name) => text.replaceAll("{node}", () => name))
    : text.split(",").map((address) => address.trim());
  if (addresses.length !== names.length) {
    call.fail(
      `--${flag} must contain {node}, or list ${names.length} addresses separated by commas, one for each node`,
    );
  }
  checkDistinct(call, addresses, "the address");
  return addresses;
}

/** One for all nodes, or one for each. Empty without the flag. */
function hostsIn(call: Call): readonly string[] {
  const hosts = call.text("host")?.split(",").map((host) => host.trim()) ?? [];
  const { length } = call.operands;
  if (hosts.length > 1 && hosts.length !== length) {
    call.fail(`--host must name one host, or ${length}, one for each node`);
  }
  return hosts.length === 1 ? Array<string>(length).fill(hosts[0]!) : hosts;
}

function checkDistinct(call: Call, items: readonly string[], what: string): void {
  const twice = items.find((item, index) => items.indexOf(item) < index);
  if (twice !== undefined) call.fail(`${what} ${twice} is given twice`);
}

async function showInvitation(call: Call, joining: Joining): Promise<void> {
  const { name, http, hasTls } = joining;
  if (hasTls) {
    await call.output.note(
      `The new node needs a certificate. Copy ${name}.crt and ${name}.key to its machine. With a private CA, create them with:\n\n` +
        `  carillon cert ${word(`${name}=${new URL(http).hostname}`)}\n`,
    );
  }
  await call.output.note(`On the new machine, within the next hour:\n`);
  // A shell does not recognise assignments in the result of `$(…)`.
  await call.output.line(`${call.output.human ? "" : "env "}${joinCommand(joining)}`);
  await call.output.note(`\nKeep this secret: the first machine that runs it becomes ${name}.`);
  if (tokenOf(call) === undefined && !isLoopback(new URL(http).hostname)) {
    await call.output.note(
      `\nIts HTTP API will be reachable only from that machine, because no access token is set here. To open it to others, ` +
        `set ${tokenVariable} there, and add: ${listenFlags(joining)}`,
    );
  }
}

/** The new node's root token, for a shell. A credential's token would become a root token there, and outlive its revocation. */
async function rootTokenWord(call: Call, admin: Admin): Promise<string | undefined> {
  const token = tokenOf(call);
  if (token === undefined) return undefined;
  const { name } = await admin.whoami();
  const isRoot = name === rootName || name === anonymousName;
  // `$(…)` keeps quotes as they are, so the padding of base64 must not cause any.
  if (isRoot) return /^[\w+/-]+=+$/.test(token) ? token : quoted(token);
  return `"\${${tokenVariable}:?set it to a root token of the cluster}"`;
}

/**
 * Secrets are passed in variables, because every user of a machine can read the arguments of its processes. The HTTP API
 * is opened to others only with a token: without one, they could read and write what the other nodes protect.
 */
function joinCommand({ name, http, invitation, token, zone, host, hasTls }: Joining): string {
  const { protocol, hostname } = new URL(http);
  // An https URL implies a proxy in front of a node without a certificate.
  const isOwn = protocol !== "http:" && !hasTls || isLoopback(hostname);
  return [
    `${invitationVariable}=${invitation}`,
    ...(token === undefined ? [] : [`${tokenVariable}=${token}`]),
    `carillon start --node.data ./${name}`,
    ...zone === undefined ? [] : [`--node.zone ${word(zone)}`],
    ...host === undefined ? [] : [`--node.host ${word(host)}`],
    ...(hasTls ? [`--tls.cert ${name}.crt --tls.key ${name}.key`] : []),
    ...(token === undefined || isOwn ? [] : [listenFlags({ http, hasTls })]),
  ].join(" ");
}

/** Without TLS, the new node is protected like the others: by a proxy or a private network. */
function listenFlags({ http, hasTls }: Pick<Joining, "http" | "hasTls">): string {
  return `--listen.http :${portOf(http)}${hasTls ? "" : " --listen.plaintext on"}`;
}

function portOf(http: string): string {
  return new URL(http).port || (http.startsWith("https:") ? "443" : "80");
}

/** The private CA of a deployed cluster and the certificates of its nodes. Only `--renew` replaces a certificate. */
import { refuse } from "../../config/read.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import { factsOf } from "../../runtime/x509.ts";
import {
  certificateValidMs,
  issueCertificate,
  newAuthority,
  normalHost,
  type PemPair,
} from "../../security/tls/issue.ts";
import { loadAuthorities } from "../../security/tls/load.ts";
import type { Cluster, Member } from "./cluster.ts";
import { type Secret, secretPaths } from "./files.ts";
import { hostOf, machineOf, type Platform } from "./platform.ts";

export interface Certificates {
  readonly files: readonly Secret[];
  readonly notes: readonly string[];
}

export interface CertificateOptions {
  readonly directory: string;
  readonly renews: boolean;
  /** The command that renews the certificates. */
  readonly toRenew: string;
}

/** Health checks and commands on the node's machine use these. */
const loopback = ["localhost", "127.0.0.1", "::1"];

/** Writes nothing yet. Throws CarillonError `config`. */
export async function certificatesOf(
  cluster: Cluster,
  platform: Platform,
  { directory, renews, toRenew }: CertificateOptions,
): Promise<Certificates> {
  if (cluster.tls.certificates === "elsewhere") {
    return renews
      ? refuse("--renew: the nodes use no certificates from secrets/tls")
      : { files: [], notes: [] };
  }
  const folder = joinPath(directory, secretPaths.tls);
  const stored = await Promise.all(cluster.nodes.map(({ name }) => storedPair(folder, name)));
  if (cluster.nodes.some(({ name }) => name.toLowerCase() === "ca")) {
    refuse(`the node name "ca": its files would be those of the CA in ${folder}; choose another name`);
  }
  const ca = await storedPair(folder, "ca");
  const isUnused = [ca, ...stored].every(({ cert, key }) => cert === null && key === null);
  const isNew = renews ? ca.cert === null && ca.key === null : isUnused && cluster.tls.certificates === "new";
  const authority = isNew ? await newAuthority() : whole(ca);
  if (renews && authority === null) refuse(`--renew: it needs both ca.crt and ca.key in ${folder}`);
  const files: Secret[] = authority === null ? [] : [
    { path: ca.certPath, text: isNew ? authority.cert : null, purpose: "give it to clients" },
    {
      path: ca.keyPath,
      text: isNew ? authority.key : null,
      purpose: "secret: issues certificates; no node needs it",
    },
  ];
  const notes = authority === null && ca.cert === null
    ? [
      `there is no ${ca.certPath}: copy the certificate of the nodes' CA there, or create a new CA: ${toRenew}`,
    ]
    : [];
  const issued = new Map<string, PemPair>();
  for (const [index, node] of cluster.nodes.entries()) {
    const old = stored[index]!;
    const sharing = sharingWith(node, cluster, platform);
    const hosts = [...new Set(sharing.flatMap((one) => hostsOf(one, cluster, platform)))];
    const listed = old.cert === null ? [] : await hostsIn(old.certPath);
    const shared = renews || old.cert !== null
      ? null
      : await pairFor(hosts, stored[cluster.nodes.indexOf(sharing[0]!)]!);
    if (shared !== null) {
      // A newer one would outlast this node on the machine, and look like a colleague's renewal.
      files.push({ path: old.certPath, text: shared.cert }, {
        path: old.keyPath,
        text: shared.key,
        isRenewed: old.key !== null,
      });
    } else if (!renews && whole(old) !== null) {
      files.push({ path: old.certPath, text: null }, { path: old.keyPath, text: null });
      const lacking = hosts.filter((host) => !listed.includes(normalHost(host)));
      if (lacking.length > 0 && authority !== null) {
        notes.push(`${old.certPath} does not list ${lacking.join(", ")}: ${toRenew}`);
      }
    } else if (authority === null) {
      notes.push(
        `copy the certificate of ${node.name} to ${old.certPath}, and its TLS key to ${old.keyPath}`,
      );
    } else {
      const { name } = sharing[0]!;
      // Clients refuse a certificate once its CA has expired.
      const { expiresAtMs } = factsOf(await loadAuthorities(authority.cert, ca.certPath));
      const validMs = Math.min(certificateValidMs, expiresAtMs - Date.now());
      if (validMs <= 0) {
        refuse(`the CA ${ca.certPath}: it has expired; move ${folder} away, then: ${toRenew}`);
      }
      // Clients may still use a name that the configuration does not have.
      const pair = issued.get(name) ??
        await issueCertificate(authority, { name, hosts: [...hosts, ...listed], validMs });
      issued.set(name, pair);
      files.push(
        { path: old.certPath, text: pair.cert, isRenewed: old.cert !== null },
        { path: old.keyPath, text: pair.key, isRenewed: old.key !== null },
      );
    }
  }
  return { files, notes };
}

/** The nodes that read the same certificate file, because they run on one machine and in no container. */
function sharingWith(node: Member, { nodes }: Cluster, { seesHostFiles }: Platform): readonly Member[] {
  return seesHostFiles === true ? nodes.filter((other) => machineOf(other) === machineOf(node)) : [node];
}

function hostsOf(node: Member, { label, settings }: Cluster, platform: Platform): string[] {
  const listed = String(settings.find(({ key }) => key === "listen.hosts")?.value ?? "").split(",");
  return [
    new URL(node.http).hostname.replace(/^\[|\]$/g, ""),
    hostOf(node),
    ...platform.hostsOf?.(node, label) ?? [],
    ...listed.map((host) => host.trim()).filter((host) => host !== ""),
    ...loopback,
  ];
}

/** Null unless it lists all these hosts. */
async function pairFor(hosts: readonly string[], stored: Stored): Promise<PemPair | null> {
  const listed = stored.cert === null ? [] : await hostsIn(stored.certPath);
  return hosts.every((host) => listed.includes(normalHost(host))) ? whole(stored) : null;
}

async function hostsIn(path: string): Promise<string[]> {
  return factsOf(await loadAuthorities(path, "the certificate")).hosts.map(normalHost);
}

interface Stored {
  readonly certPath: string;
  readonly keyPath: string;
  readonly cert: string | null;
  readonly key: string | null;
}

async function storedPair(folder: string, name: string): Promise<Stored> {
  const [certPath, keyPath] = [joinPath(folder, `${name}.crt`), joinPath(folder, `${name}.key`)];
  return { certPath, keyPath, cert: await readTextIfThere(certPath), key: await readTextIfThere(keyPath) };
}

function whole({ cert, key }: Stored): PemPair | null {
  return cert === null || key === null ? null : { cert, key };
}

/** Opens a node's etcd port. The code that serves it is loaded only then. */
import type { Access } from "../security/access/access.ts";
import type { EtcdServer } from "../protocols/facades/etcd/server.ts";
import type { Runtime } from "../runtime.ts";
import type { ServedCertificate } from "../security/tls/served.ts";
import type { NodeOptions } from "./options.ts";
import type { ResolvedOptions } from "./resolve.ts";

export type { EtcdServer };

/** Null if the port is off. Throws `config`. */
export async function openEtcdPort(
  { etcd, onNotice = () => {} }: NodeOptions,
  { runtime, topology, self, certificate }: ResolvedOptions & {
    readonly runtime: Runtime;
    readonly certificate: ServedCertificate | null;
  },
  access: () => Access,
  ownToken: () => string | null,
): Promise<EtcdServer | null> {
  if (!etcd) return null;
  const { EtcdServer } = await import("../protocols/facades/etcd/server.ts");
  return await EtcdServer.start(
    runtime,
    { ...etcd, ...certificate && { tls: certificate.current.pair }, clientCa: certificate?.clientCa },
    { access: access(), topology, self, ownToken, log: onNotice },
  );
}

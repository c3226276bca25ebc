/** Opens a node's etcd port. The code that serves it is loaded only then. */
import type { Access } from "../../access/access.ts";
import type { EtcdServer } from "../../protocols/facades/etcd/server.ts";
import type { Runtime } from "../../runtime.ts";
import type { NodeOptions } from "../options.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { ServedCertificate } from "./served_certificate.ts";

export type { EtcdServer };

let adapter: typeof import("../../protocols/facades/etcd/server.ts") | undefined;

/** Call before the node starts. An import takes fewer microtasks in a bundle, which would reorder a running node's work. */
export async function loadEtcdPort(): Promise<void> {
  adapter ??= await import("../../protocols/facades/etcd/server.ts");
}

/** Needs `loadEtcdPort`. Null if the port is off. Throws `config`. */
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
  return await adapter!.EtcdServer.start(
    runtime,
    { ...etcd, ...certificate && { tls: certificate.current.pair }, clientCa: certificate?.clientCa },
    { access: access(), topology, self, ownToken, log: onNotice },
  );
}

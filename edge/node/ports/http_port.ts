/** Opens a node's HTTP port, and decides which host names it accepts. */
import { isLoopback } from "../../config/read.ts";
import type { App } from "../../protocols/http/app.ts";
import type { HttpOptions } from "../../protocols/http/context.ts";
import { hostNames, hostOf, nameOf } from "../../protocols/http/guard.ts";
import { LargeResponses } from "../../protocols/http/large_responses.ts";
import { TimeSlices } from "../../protocols/http/streams/time_slices.ts";
import type { HttpServer, Runtime } from "../../runtime.ts";
import type { Timers } from "../../util/timer.ts";
import type { Budget } from "../memory/budget.ts";
import type { NodeOptions } from "../options.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { ServedCertificate } from "./served_certificate.ts";

/** Null if the port is off. Throws `config`. */
export async function openHttpPort(
  { http, hosts = [], onNotice }: NodeOptions,
  { runtime, topology, self, certificate }: ResolvedOptions & {
    readonly runtime: Runtime;
    readonly certificate: ServedCertificate | null;
  },
  newApp: (options: Pick<HttpOptions, "hosts" | "servesPort">) => App,
): Promise<HttpServer | null> {
  if (http === undefined || http === false) return null;
  const own = topology.nodes.find(({ id }) => id === self)!;
  const isGuarded = isLoopback(http.host) || hosts.length > 0;
  // Only names are compared, but people copy them with a scheme or a port.
  const names = hostNames(
    http.host,
    own,
    hosts.map((host) => nameOf(host.includes("://") ? hostOf(host) : host)),
  );
  const includes = (name: string): boolean => names.includes(name) || certificate?.covers(name) === true;
  const app = newApp({ servesPort: true, ...isGuarded && { hosts: { includes } } });
  const address = { host: http.host, port: http.port, ...certificate && { tls: certificate.current.pair } };
  return await runtime.serveHttp(address, app.fetch, {
    onFilesShort: () =>
      onNotice?.(
        `Cannot keep idle connections: this process may open ${runtime.resources.openFilesMax} files, and has nearly reached that number. Raise that limit (LimitNOFILE= of ` +
          "systemd, ulimit -n), or let a proxy hold the clients' connections",
      ),
  });
}

/** The limits that apply to all HTTP apps of a node together. */
export function sharedByApps(
  clock: Timers,
  { responseBytes, refusalBytes }: Budget,
): HttpOptions {
  return {
    responses: new LargeResponses(clock, responseBytes),
    slices: new TimeSlices(clock),
    refusalBytes,
  };
}
